//! The examples and recipes, while nodes are killed.

mod chat;
mod recipes;
mod shop;
