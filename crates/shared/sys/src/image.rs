//! ELF images in memory: their headers, their exports, and the fixed addresses at which the starter maps them.

pub mod address_map;
pub mod elf;
pub mod exports;
pub mod loaded;
pub mod real_symbol;
pub mod sanitizer;
