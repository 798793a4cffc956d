//! YAML reader.
