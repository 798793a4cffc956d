//! The catalog as a ConfigMap. Agents read it, and it is the record of a namespace without Images.

use k8s_openapi::api::core::v1::ConfigMap;
use quorate_objects::kinds;
use quorate_objects::pushed_image::{CATALOG_NAMESPACE, Catalog, catalog_name};

use super::{DamagedCatalog, StoredCatalog, put};
use crate::error::RegistryError;
use crate::object::ObjectKey;
use crate::txn::TxnBuilder;

/// A key of the ConfigMap that makes it the record, until the leader has written the Images.
pub const AHEAD_OF_IMAGES: &str = "aheadOfImages";

impl StoredCatalog {
    /// Whether some Images have yet to be written.
    pub(super) fn is_ahead(&self) -> bool {
        let map = self.config_map.as_ref().and_then(|stored| stored.typed::<ConfigMap>().ok());
        map.is_some_and(|map| {
            map.data.as_ref().is_some_and(|data| data.contains_key(AHEAD_OF_IMAGES))
        })
    }

    /// `None` also if it is left over from an earlier namespace of the same name.
    pub(super) fn published(&self) -> Result<Option<Catalog>, DamagedCatalog> {
        let Some(stored) = &self.config_map else { return Ok(None) };
        let map = stored.typed::<ConfigMap>().map_err(|_| self.damaged(stored))?;
        let catalog = Catalog::from_config_map(&map).map_err(|_| self.damaged(stored))?;
        Ok((catalog.scope == self.namespace.uid()).then_some(catalog))
    }

    /// Every change of a catalog includes this, so concurrent ones conflict.
    pub(super) fn publish(
        &self,
        catalog: &Catalog,
        is_ahead: bool,
        txn: &mut TxnBuilder,
    ) -> Result<(), RegistryError> {
        let name = catalog_name(self.namespace.name());
        let key = ObjectKey::new(&kinds::CONFIG_MAP, CATALOG_NAMESPACE, &name);
        let mut map = catalog.to_config_map();
        if is_ahead {
            map["data"][AHEAD_OF_IMAGES] = "true".into();
        }
        put(txn, &key, self.config_map.as_deref(), map)
    }
}
