//! API object representation: [`Object`], an immutable JSON document at one revision, and
//! [`ObjectKey`], which maps it to a store key.

pub(crate) mod conversion;
mod fields;
mod lenient_patch;
mod metadata;
pub(crate) mod partial_decode;
pub(crate) mod patch_operations;
pub(crate) mod pod_status_patch;
pub(crate) mod precondition;
pub(crate) mod reference_scan;
mod typed;
pub(crate) mod typed_cache;

use std::collections::BTreeMap;
use std::fmt;

use bytes::{BufMut as _, Bytes, BytesMut};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::{FieldSelector, Kind, custom, kinds};
use serde_json::{Map, Value};

use self::fields::Fields;
use self::partial_decode::{FieldOffsets, ScannedObject};
use self::typed_cache::LazyTyped;
use crate::error::RegistryError;

/// How much defaults may add to a custom resource on reads, beyond its own size.
const MAX_READ_DEFAULT_BYTES: usize = 16 << 10;

/// The prefix of all objects' store keys.
pub(crate) const PREFIX: &str = "/registry/";

/// Identifies an object by kind, namespace and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey {
    pub kind: &'static Kind,
    /// Empty for cluster-scoped kinds.
    pub namespace: String,
    pub name: String,
}

impl ObjectKey {
    /// `namespace` is ignored for cluster-scoped kinds.
    #[must_use]
    pub fn new(kind: &'static Kind, namespace: &str, name: &str) -> Self {
        let namespace = if kind.namespaced { namespace } else { "" };
        Self { kind, namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// `/registry/<plural>[.<group>]/[<namespace>/]<name>`
    #[must_use]
    pub fn store_key(&self) -> Bytes {
        let Self { kind, namespace, name } = self;
        let dot = if kind.group.is_empty() { "" } else { "." };
        let (namespace, slash) = if kind.namespaced { (namespace.as_str(), "/") } else { ("", "") };
        [PREFIX, kind.plural, dot, kind.group, "/", namespace, slash, name].concat().into()
    }

    /// The reverse of [`Self::store_key`]; `None` for keys of kinds that are not served.
    #[must_use]
    pub fn parse(key: &[u8]) -> Option<Self> {
        let rest = std::str::from_utf8(key).ok()?.strip_prefix(PREFIX)?;
        let (resource, rest) = rest.split_once('/')?;
        let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
        let kind = kinds::find(|kind| kind.plural == plural && kind.group == group)?;
        let (namespace, name) = if kind.namespaced { rest.split_once('/')? } else { ("", rest) };
        Some(Self::new(kind, namespace, name))
    }

    pub(crate) fn not_found(&self) -> RegistryError {
        RegistryError::NotFound { resource: self.kind.resource(), name: self.name.clone() }
    }

    pub(crate) fn conflict(&self, message: impl Into<String>) -> RegistryError {
        RegistryError::Conflict {
            resource: self.kind.resource(),
            name: self.name.clone(),
            message: message.into(),
        }
    }
}

/// One object at one revision. Immutable and shared.
pub struct Object {
    pub kind: &'static Kind,
    /// The metadata, with the resourceVersion and without `managedFields`.
    pub meta: ObjectMeta,
    /// The revision of the last change or, for a deleted object, of its deletion.
    pub revision: u64,
    /// The complete object with apiVersion, kind and metadata.resourceVersion.
    pub json: Bytes,
    /// Start and end offsets of the resourceVersion member in `json`, including its trailing comma.
    inside: usize,
    behind: usize,
    /// Byte offsets into `json`.
    offsets: FieldOffsets,
    /// The fields used by field selectors and indexes.
    fields: Fields,
    typed: LazyTyped,
    /// The apiVersion in the store, if this is a custom resource of an earlier storage version.
    stored_as: Option<Box<str>>,
    /// The [`custom::defaults_hash`] of the defaults that [`Self::from_value`] has applied.
    defaults_hash: u64,
    /// The JSON without those defaults, if they added anything: the CRD may drop them again.
    undefaulted: Option<Box<[u8]>>,
}

impl Object {
    /// Builds an object from JSON, and sets its resourceVersion to `revision`. A custom resource
    /// gets the defaults that its CRD has now, so that reads need not apply them.
    ///
    /// # Errors
    /// [`RegistryError::Internal`] if the metadata is invalid.
    pub fn from_value(
        kind: &'static Kind,
        mut value: Value,
        revision: u64,
    ) -> Result<Self, RegistryError> {
        let mut stored_as = None;
        if kind.is_custom() && value["apiVersion"] != kind.api_version() {
            stored_as = value["apiVersion"].as_str().map(Box::<str>::from);
            // Without a webhook, conversion changes nothing else.
            if !custom::converts_by_webhook(kind) {
                value["apiVersion"] = kind.api_version().into();
            }
        }
        // Read before the defaults, so that a concurrent change leaves the object marked as stale.
        let defaults_hash = custom::defaults_hash(kind);
        let mut text = without_revision(&mut value);
        let mut undefaulted = None;
        // An object that a webhook has yet to convert does not fit this version's schema.
        let fits = stored_as.is_none() || !custom::converts_by_webhook(kind);
        if fits && custom::fill_defaults(kind, &mut value) {
            let defaulted = without_revision(&mut value);
            // No quota counts these bytes, and one change of a CRD adds them to all its objects.
            if defaulted.len() <= 2 * text.len() + MAX_READ_DEFAULT_BYTES {
                undefaulted = Some(Box::<[u8]>::from(&text[..]));
                text = defaulted;
            }
        }
        Ok(Self { stored_as, defaults_hash, undefaulted, ..Self::of_text(kind, &text, revision)? })
    }

    /// Decodes a stored value, which has no resourceVersion.
    pub(crate) fn decode(
        kind: &'static Kind,
        stored: &[u8],
        revision: u64,
    ) -> Result<Self, RegistryError> {
        if !kind.is_custom()
            && let Some(seen) =
                partial_decode::scan_metadata(kind, stored).map_err(|e| broken(kind, &e))?
            && seen.inside.is_some()
            && seen.meta.resource_version.is_none()
        {
            return Self::of_stored(kind, seen, stored, revision);
        }
        // Slow path, for custom resources and JSON that is not in the registry's format.
        let value = serde_json::from_slice(stored).map_err(|e| broken(kind, &e))?;
        Self::from_value(kind, value, revision)
    }

    /// Builds an object from JSON in the registry's format.
    fn of_text(kind: &'static Kind, text: &[u8], revision: u64) -> Result<Self, RegistryError> {
        Self::of_stored(kind, scan_metadata(kind, text)?, text, revision)
    }

    /// Builds an object from JSON that has already been scanned.
    pub(crate) fn of_stored(
        kind: &'static Kind,
        seen: ScannedObject,
        text: &[u8],
        revision: u64,
    ) -> Result<Self, RegistryError> {
        let Some(inside) = seen.inside else { return Err(without_metadata(kind)) };
        let ScannedObject { meta, fields, offsets, .. } = seen;
        Ok(Self::assemble(kind, meta, fields, offsets, (text, inside), revision))
    }

    /// Builds an object by splicing the resourceVersion into `text` at offset `inside`.
    fn assemble(
        kind: &'static Kind,
        mut meta: ObjectMeta,
        fields: Fields,
        offsets: FieldOffsets,
        (text, inside): (&[u8], usize),
        revision: u64,
    ) -> Self {
        let (before, after) = text.split_at(inside);
        let number = revision.to_string();
        let mut json = BytesMut::with_capacity(text.len() + number.len() + 22);
        json.put_slice(before);
        json.put_slice(b"\"resourceVersion\":\"");
        json.put_slice(number.as_bytes());
        json.put_slice(if after.first() == Some(&b'}') { b"\"" } else { b"\"," });
        let behind = json.len();
        json.put_slice(after);
        // Shift the offsets past the inserted bytes. Drop any that precede the metadata, which is
        // not the expected layout.
        let moved = |place: usize| (place >= inside).then(|| place - inside + behind);
        let moved_span = |(begin, end)| Some((moved(begin)?, moved(end)?));
        let offsets = FieldOffsets {
            spec: offsets.spec.and_then(moved),
            status: offsets.status.and_then(moved_span),
            managed_fields: offsets.managed_fields.and_then(moved_span),
        };
        meta.resource_version = Some(number);
        let typed = LazyTyped::new();
        let json = json.freeze();
        Self {
            kind,
            meta,
            revision,
            json,
            inside,
            behind,
            offsets,
            fields,
            typed,
            stored_as: None,
            defaults_hash: 0,
            undefaulted: None,
        }
    }

    /// A copy with another revision, for deletion events, which carry the revision of the deletion.
    pub(crate) fn at_revision(&self, revision: u64) -> Self {
        let text = [&self.json[..self.inside], &self.json[self.behind..]].concat();
        let (meta, fields) = (self.meta.clone(), self.fields.clone());
        let cut = self.behind - self.inside;
        let managed_fields = self.offsets.managed_fields.map(|(from, to)| (from - cut, to - cut));
        // A deleted object is never written again, so it needs no other offsets.
        let offsets = FieldOffsets { managed_fields, ..FieldOffsets::default() };
        let object =
            Self::assemble(self.kind, meta, fields, offsets, (&text, self.inside), revision);
        Self {
            stored_as: self.stored_as.clone(),
            defaults_hash: self.defaults_hash,
            undefaulted: self.undefaulted.clone(),
            ..object
        }
    }

    /// The JSON of the status, if its offsets are known.
    pub(crate) fn status_text(&self) -> Option<&[u8]> {
        let (from, to) = self.offsets.status?;
        self.json.get(from..to)
    }

    /// Re-decodes a custom resource after its CRD has changed.
    pub(crate) fn as_kind(&self, kind: &'static Kind) -> Result<Self, RegistryError> {
        let text: &[u8] = self.undefaulted.as_deref().unwrap_or(&self.json[..]);
        let value = serde_json::from_slice(text).map_err(|e| broken(kind, &e))?;
        Self::from_value(kind, self.with_stored_version(value), self.revision)
    }

    /// Whether the CRD's defaults have changed since this custom resource was decoded.
    pub(crate) fn has_stale_defaults(&self) -> bool {
        self.defaults_hash != custom::defaults_hash(self.kind)
    }

    /// Whether this custom resource shows defaults that are not in the store.
    pub(crate) fn has_unstored_defaults(&self) -> bool {
        self.undefaulted.is_some()
    }

    /// The complete JSON, with the apiVersion that it has in the store.
    fn stored_value(&self) -> Value {
        self.with_stored_version(self.value())
    }

    fn with_stored_version(&self, mut value: Value) -> Value {
        if let Some(api_version) = self.stored_as.as_deref() {
            value["apiVersion"] = api_version.into();
        }
        value
    }

    /// Whether converting the object to version `to` requires a conversion webhook.
    pub(crate) fn needs_conversion(&self, to: &Kind) -> bool {
        let differs = || match self.stored_as.as_deref() {
            Some(api_version) => api_version != to.api_version(),
            None => self.kind.version != to.version,
        };
        (custom::converts_by_webhook(self.kind) || custom::converts_by_webhook(to)) && differs()
    }

    #[must_use]
    pub fn name(&self) -> &str {
        self.meta.name.as_deref().unwrap_or_default()
    }

    /// Empty for cluster-scoped kinds.
    #[must_use]
    pub fn namespace(&self) -> &str {
        self.meta.namespace.as_deref().unwrap_or_default()
    }

    #[must_use]
    pub fn uid(&self) -> &str {
        self.meta.uid.as_deref().unwrap_or_default()
    }

    #[must_use]
    pub fn labels(&self) -> &BTreeMap<String, String> {
        static NONE: BTreeMap<String, String> = BTreeMap::new();
        self.meta.labels.as_ref().unwrap_or(&NONE)
    }

    /// Whether the object has a deletion timestamp.
    #[must_use]
    pub fn is_deleting(&self) -> bool {
        self.meta.deletion_timestamp.is_some()
    }

    #[must_use]
    pub fn key(&self) -> ObjectKey {
        ObjectKey::new(self.kind, self.namespace(), self.name())
    }

    /// The complete JSON.
    #[must_use]
    pub fn value(&self) -> Value {
        // `json` is always valid JSON.
        serde_json::from_slice(&self.json).unwrap_or_default()
    }

    /// The JSON of the complete metadata.
    ///
    /// # Errors
    /// If the metadata cannot be serialized.
    pub fn metadata_json(&self) -> Result<String, serde_json::Error> {
        let mut text = serde_json::to_string(&self.meta)?;
        if let Some((from, to)) = self.offsets.managed_fields {
            // The trailing comma is valid, because a resourceVersion always follows.
            let owners = String::from_utf8_lossy(&self.json[from..to]);
            text.insert_str(1, &format!("\"managedFields\":{owners},"));
        }
        Ok(text)
    }

    /// The JSON without `managedFields`.
    #[must_use]
    pub fn json_without_managed_fields(&self) -> Bytes {
        let cut = self.offsets.managed_fields.and_then(|(from, to)| {
            // The comma is there, because the resourceVersion comes first.
            let before = self.json[..from].strip_suffix(br#","managedFields":"#)?;
            Some([before, &self.json[to..]].concat().into())
        });
        cut.unwrap_or_else(|| self.json.clone())
    }

    /// The value of a selectable field.
    #[must_use]
    pub fn field(&self, path: &str) -> Option<&str> {
        match path {
            "metadata.name" => Some(self.name()),
            "metadata.namespace" => Some(self.namespace()),
            _ => {
                let found = self.fields.get(self.kind, path);
                let is_source = path == "source" && !self.kind.is_custom();
                if is_source && found.is_none_or(str::is_empty) {
                    // An event of `events.k8s.io` names its source only there.
                    return self.field("reportingComponent");
                }
                found.or_else(|| partial_decode::unset(self.kind, path))
            }
        }
    }

    /// Whether `name` appears as a key or string anywhere in the JSON. A pre-filter that costs
    /// about a fiftieth of decoding the object.
    #[must_use]
    pub fn mentions(&self, name: &str) -> bool {
        memchr::memmem::find(&self.json, ["\"", name, "\""].concat().as_bytes()).is_some()
    }

    #[must_use]
    pub fn matches_fields(&self, selector: &FieldSelector) -> bool {
        selector.is_everything() || selector.matches(|path| self.field(path))
    }
}

/// Scans JSON that the registry has serialised; missing metadata is an error.
pub(crate) fn scan_metadata(
    kind: &'static Kind,
    text: &[u8],
) -> Result<ScannedObject, RegistryError> {
    let seen = partial_decode::scan_metadata(kind, text).map_err(|e| broken(kind, &e))?;
    seen.ok_or_else(|| without_metadata(kind))
}

fn without_metadata(kind: &Kind) -> RegistryError {
    RegistryError::Internal(format!("a stored {} has no metadata", kind.kind))
}

fn broken(kind: &Kind, error: &serde_json::Error) -> RegistryError {
    RegistryError::Internal(format!("failed to decode stored {}: {error}", kind.kind))
}

/// Serializes an object for storage, without the resourceVersion, which is the key's revision.
pub(crate) fn without_revision(value: &mut Value) -> Bytes {
    metadata_mut(value).remove("resourceVersion");
    // Faster than `to_string`, which goes through a formatter. A `Value` always serializes.
    serde_json::to_vec(value).unwrap_or_default().into()
}

pub(crate) fn metadata_mut(value: &mut Value) -> &mut Map<String, Value> {
    if !value["metadata"].is_object() {
        value["metadata"] = Value::Object(Map::new());
    }
    match &mut value["metadata"] {
        Value::Object(map) => map,
        _ => unreachable!("it was made an object two lines above"),
    }
}

/// The current time in the API's timestamp format.
pub(crate) fn now_text() -> String {
    quorate_objects::time::format(quorate_objects::time::timestamp())
}

impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, revision, .. } = self;
        write!(f, "{}/{}/{}@{revision}", kind.resource(), self.namespace(), self.name())
    }
}

impl PartialEq for Object {
    fn eq(&self, other: &Self) -> bool {
        self.kind == other.kind && self.revision == other.revision && self.json == other.json
    }
}
