//! Declaration of a built-in kind.

use k8s_openapi::{ClusterResourceScope, NamespaceResourceScope};

use super::{Kind, OnRestore, Ops, Typed};

/// A type whose kind [`kind!`] has declared.
pub trait Builtin {
    /// See [`Typed::kind`].
    fn descriptor() -> &'static Kind;
}

/// The scope of a [`k8s_openapi::Resource`] that is stored.
pub(crate) trait StoredScope {
    const NAMESPACED: bool;
}

impl StoredScope for ClusterResourceScope {
    const NAMESPACED: bool = false;
}

impl StoredScope for NamespaceResourceScope {
    const NAMESPACED: bool = true;
}

impl Kind {
    pub(crate) const fn of<T>(singular: &'static str, on_restore: OnRestore) -> Self
    where
        T: Typed,
        T::Scope: StoredScope,
    {
        Self {
            group: T::GROUP,
            version: T::VERSION,
            kind: T::KIND,
            plural: T::URL_PATH_SEGMENT,
            singular,
            short_names: &[],
            categories: &[],
            namespaced: <T::Scope as StoredScope>::NAMESPACED,
            has_status: false,
            on_restore,
            selectable: &[],
            columns: &[],
            ops: Ops::of::<T>(),
        }
    }
}

/// Declares the static `KIND` of a type. Group, version, plural and scope come from its
/// [`k8s_openapi::Resource`], and omitted fields of [`Kind`] are empty or false. `columns` and
/// `wide` list the headings in order, and may be repeated.
macro_rules! kind {
    ($type:ident {
        singular: $singular:literal
        $(, short_names: $short_names:expr)?
        $(, categories: $categories:expr)?
        $(, has_status: $has_status:expr)?
        , on_restore: $on_restore:ident
        $(, selectable: $selectable:expr)?
        $(, columns: [$($column:literal),+ $(,)?] $(, wide: [$($wide:literal),+ $(,)?])?)+
        $(,)?
    }) => {
        #[doc = concat!(stringify!($type), ".")]
        pub static KIND: $crate::Kind = {
            const COLUMNS: &[$crate::Column] =
                &[$($($crate::Column::new($column),)+ $($($crate::Column::wide($wide),)+)?)+];
            let mut kind = $crate::Kind::of::<$type>($singular, $crate::OnRestore::$on_restore);
            $(kind.short_names = $short_names;)?
            $(kind.categories = $categories;)?
            $(kind.has_status = $has_status;)?
            $(kind.selectable = $selectable;)?
            kind.columns = COLUMNS;
            kind
        };

        impl $crate::kind::Builtin for $type {
            fn descriptor() -> &'static $crate::Kind {
                &KIND
            }
        }
    };
}

pub(crate) use kind;
