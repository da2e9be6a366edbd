//! Parses source text into a syntax tree.

pub mod ast;
pub mod issues;
pub mod lexer;
pub mod macros;
pub mod parser;
pub mod unquote;
