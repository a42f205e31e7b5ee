//! The examples and recipes, while nodes are killed.

mod answers;
mod chat;
mod manual;
mod recipes;
mod shop;
