//! The examples and recipes, while nodes are killed.

mod answers;
mod chat;
mod index;
mod manual;
mod recipes;
mod shop;
