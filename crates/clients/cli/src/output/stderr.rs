//! Standard error macros. They shadow those of `std` here and in the crates with further commands, so
//! that no message can print control characters from a server or an object.

#[macro_export]
macro_rules! eprint {
    ($($arguments:tt)+) => {
        std::eprint!("{}", $crate::output::escape::text(&format!($($arguments)+)))
    };
}

#[macro_export]
macro_rules! eprintln {
    ($($arguments:tt)+) => {
        std::eprintln!(
            "{}",
            $crate::output::escape::text(&$crate::output::hints::complete(format!($($arguments)+)))
        )
    };
}
