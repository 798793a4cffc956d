//! Stands in for getrandom 0.2, which only ring uses, and forwards to the version that `rand` uses.
//!
//! Both read the kernel's generator. Version 0.2 makes the system call itself, while later ones call
//! the C library, where the simulator can seed it. Without that, certificates and signatures would
//! differ in length between two runs of one seed. Delete this crate once ring has upgraded.

#![no_std]

pub use getrandom_current::fill as getrandom;
