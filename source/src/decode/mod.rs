//! Decodes parsed YAML or JSON into views: ferrolb's compact types for Kubernetes objects.
//!
//! Each kind has a module with its slim serde form and the conversion to a view. A wrong type, an unknown enum value or
//! an out-of-range number is an error with the field's path. Unused fields are ignored. An error discards as little of
//! the object as is safe: see [`Decoded`].

use ferrolb_api::ObjectKey;
use ferrolb_api::object::{Kind, Object};
use ferrolb_api::problem::{Cause, Consequence, Problem, Subject, shown};
use serde_json::Value;

use crate::yaml;

use kinds::{ignored_note, intended_kind, kind};
pub use list::items;
use unknown::Unknown;
#[doc(hidden)]
pub use {advice::notes, foreign::ignored_annotation};

mod advice;
pub(crate) mod annotations;
pub(crate) mod bgp;
pub(crate) mod duration;
pub(crate) mod endpoints;
mod errors;
mod foreign;
mod grants;
pub(crate) mod json;
mod kinds;
pub(crate) mod legacy;
mod list;
mod misspelt;
mod namespace;
pub(crate) mod node;
pub(crate) mod pod;
pub(crate) mod pool;
pub(crate) mod probes;
pub(crate) mod proxy_config;
mod schema;
pub(crate) mod selector;
pub(crate) mod served;
pub(crate) mod service;
mod service_cidr;
pub(crate) mod timestamp;
pub(crate) mod unknown;

#[cfg(test)]
mod tests;

/// A validation error or warning for one field of an object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {message}")]
pub struct FieldError {
    /// Path of the field (`spec.ports[0].port`).
    pub field: String,
    /// A description of the error and its fix.
    pub message: String,
    /// For a type error, the value's location as a JSON pointer (RFC 6901).
    mistyped: Option<String>,
    /// Message text for the behaviour until the invalid field is fixed, such as `Cluster is used`, if the object has no previous version.
    until: &'static str,
}

impl FieldError {
    pub(crate) fn new(field: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            field: field.into(),
            message: message.into(),
            mistyped: None,
            until: "",
        }
    }

    /// An error in the YAML that a field holds, with its line counted from the beginning of that text.
    pub(crate) fn in_text(field: &str, error: &yaml::YamlError) -> Self {
        let line = error.line.map(|line| format!("line {line} of the text: "));
        Self::new(field, format!("{}{error}", line.unwrap_or_default()))
    }

    /// Appends the error's consequence to the message.
    pub(crate) fn so(mut self, what: &str) -> Self {
        self.message = format!("{}, {what}", self.message);
        self
    }

    /// Sets the message text for the behaviour until the invalid field is fixed. Shown only if the object has no previous version.
    pub(crate) fn until_then(mut self, what: &'static str) -> Self {
        self.until = what;
        self
    }

    /// The consequence to report for an object's second or later field error: `Partial` (only the field is ignored), unless the error names
    /// a fallback value. Such an error takes `main`, the first error's consequence, because a rejected object uses no fallback.
    pub(crate) fn secondary_consequence(&self, main: Consequence) -> Consequence {
        match self.until {
            "" => Consequence::Partial,
            _ => main,
        }
    }

    /// Converts this field error into a problem report about `subject`.
    pub(crate) fn problem(self, subject: Subject, consequence: Consequence) -> Problem {
        let cause = Cause::Invalid { text: self.message };
        let mut problem = Problem::new(subject, cause);
        problem.until = self.until.to_owned();
        problem.field(self.field).so(consequence)
    }
}

/// The result of decoding an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decoded {
    /// A usable object, with any warnings.
    Good(Box<Object>, Vec<FieldError>),
    /// A partly decoded object, the error that invalidated a part, and any other errors. A previous valid version stays
    /// in use, if there is one.
    Part(Box<Object>, FieldError, Vec<FieldError>),
    /// An object that cannot be used, with its identity if that could be read, the reason, and other errors in it.
    Broken(Option<(Kind, ObjectKey)>, FieldError, Vec<FieldError>),
    /// An object that ferrolb does not use, with a warning if its author might expect otherwise.
    Ignored(Option<FieldError>),
}

impl Decoded {
    fn of((object, error, notes): Parts<Object>) -> Self {
        match error {
            None => Self::Good(Box::new(object), notes),
            Some(error) => Self::Part(Box::new(object), error, notes),
        }
    }
}

/// A decoded object, the first error that invalidated a part of it, and any other errors.
type Parts<T> = (T, Option<FieldError>, Vec<FieldError>);

/// Identifies an object in problem reports. If its kind or name is invalid, uses the readable parts, quoted if unsafe for a terminal.
pub fn subject(value: &Value, default_namespace: &str) -> Subject {
    let kind_name = text(value, "/kind");
    let api_version = text(value, "/apiVersion").unwrap_or_default();
    if let Some(kind) = kind_name.and_then(|name| intended_kind(name, api_version)) {
        if kind == Kind::ProxyConfig {
            return Subject::Kind { kind };
        }
        if let Ok(key) = key(value, kind, default_namespace) {
            return Subject::object_of(kind, key);
        }
    }
    let kind_name = kind_name.unwrap_or("object");
    let namespace = match kind_name {
        "Node" | "Namespace" | "ServiceCIDR" | "KubeProxyConfiguration" => "",
        _ => text(value, "/metadata/namespace").unwrap_or(default_namespace),
    };
    let kind = shown(kind_name);
    let title = match text(value, "/metadata/name") {
        Some(name) => format!("{kind} {}", ObjectKey::new(shown(namespace), shown(name))),
        None => kind,
    };
    Subject::Other { title }
}

/// The default namespace of MetalLB's configuration.
pub const METALLB_NAMESPACE: &str = "metallb-system";

/// Decodes one object. Namespaced objects without a namespace are placed in `default_namespace`.
pub fn object(value: &Value, default_namespace: &str) -> Decoded {
    object_with(value, default_namespace, METALLB_NAMESPACE)
}

/// The maximum number of wrongly typed values, such as a quoted port number, converted per object. An object with more is rejected.
const MAX_COERCED_VALUES: usize = 10;

/// Like [`object`], with a different namespace for the ConfigMap of MetalLB 0.9.
///
/// A value that only has the wrong type (`nodePort: "30080"`) is coerced, with a warning. The API server would reject such an object, and
/// its author should not have to guess which parts are in effect.
pub fn object_with(value: &Value, default_namespace: &str, metallb_namespace: &str) -> Decoded {
    let decode = |value: &Value| read(value, default_namespace, metallb_namespace);
    let mut decoded = decode(value);
    let (mut mended, mut mistakes) = (None, Vec::new());
    while mistakes.len() < MAX_COERCED_VALUES
        && let Decoded::Broken(_, error, _) = &decoded
        && let Some(at) = error.mistyped.clone()
    {
        let tree = mended.get_or_insert_with(|| value.clone());
        let Some((meant, again)) = coerce_value(tree, &at, decode) else {
            break;
        };
        let text = format!("{}; until then it counts as {meant}", error.message);
        mistakes.push(FieldError::new(error.field.clone(), text));
        decoded = again;
    }
    let (error, notes) = match &mut decoded {
        Decoded::Good(_, notes) => (None, notes),
        Decoded::Part(_, error, notes) | Decoded::Broken(_, error, notes) => (Some(&*error), notes),
        Decoded::Ignored(_) => return decoded,
    };
    // Drop the wrong-type warning for a field whose converted value has its own error, so that the field is reported once.
    let told = |mistake: &FieldError| {
        error
            .into_iter()
            .chain(&*notes)
            .any(|e| e.field == mistake.field)
    };
    mistakes.retain(|mistake| !told(mistake));
    notes.extend(mistakes);
    decoded
}

/// Coerces the mistyped value at JSON pointer `at` in place. Returns the new value and the object decoded with it.
fn coerce_value(
    tree: &mut Value,
    at: &str,
    decode: impl Fn(&Value) -> Decoded,
) -> Option<(Value, Decoded)> {
    let found = tree.pointer(at)?.clone();
    let mut fits = |meant: Value| {
        *tree.pointer_mut(at)? = meant.clone();
        let decoded = decode(tree);
        let still = |error: &FieldError| error.mistyped.as_deref() == Some(at);
        match &decoded {
            Decoded::Broken(_, error, _) if still(error) => None,
            _ => Some((meant, decoded)),
        }
    };
    match &found {
        Value::Bool(_) | Value::Number(_) => fits(found.to_string().into()),
        Value::String(text) => {
            let number = text.parse::<i64>().ok().map(Value::from);
            let truth = text.parse::<bool>().ok().map(Value::from);
            let scalar = number.into_iter().chain(truth).find_map(&mut fits);
            scalar.or_else(|| {
                // Try the string as a one-item list, unless the field expects a struct: serde would wrongly accept the list as the struct's
                // fields.
                let is_map = fits(Value::Object(Default::default())).is_some();
                (!is_map).then(|| fits(vec![found.clone()].into()))?
            })
        }
        _ => None,
    }
}

fn read(value: &Value, default_namespace: &str, metallb_namespace: &str) -> Decoded {
    let broken = |field: &str, message: String| {
        Decoded::Broken(None, FieldError::new(field, message), Vec::new())
    };
    if !value.is_object() {
        let usual = "this is not a Kubernetes object: write one with apiVersion, kind and metadata";
        return broken("", advice::of(value).unwrap_or(usual).into());
    }
    let Some(kind_name) = text(value, "/kind") else {
        let fix = advice::of(value).filter(|_| value.get("metadata").is_none());
        let fix = fix.unwrap_or("set the object's kind");
        return broken("kind", format!("is missing: {fix}"));
    };
    let Some(api_version) = text(value, "/apiVersion") else {
        return broken(
            "apiVersion",
            "is missing: set the object's API version".into(),
        );
    };
    let kind = match kind(kind_name, api_version) {
        Ok(Some(kind)) => kind,
        Ok(None) => {
            return match list::error(value, kind_name, api_version) {
                Some(error) => Decoded::Broken(None, error, Vec::new()),
                None => Decoded::Ignored(ignored_note(kind_name, api_version)),
            };
        }
        Err(error) => {
            let identity = intended_kind(kind_name, api_version)
                .and_then(|kind| Some((kind, key(value, kind, default_namespace).ok()?)));
            return Decoded::Broken(identity, error, Vec::new());
        }
    };
    let key = match key(value, kind, default_namespace) {
        Ok(key) => key,
        Err(error) => return Decoded::Broken(None, error, Vec::new()),
    };
    let decoded: Result<Parts<Object>, FieldError> = match kind {
        Kind::Service => match json::typed(value) {
            Ok(raw) => return service::decode(raw, key),
            Err(error) => Err(error),
        },
        Kind::EndpointSlice => match json::typed(value) {
            Ok(raw) => return endpoints::decode(raw, key),
            Err(error) => Err(error),
        },
        Kind::Node => node::decode(value, key.clone())
            .map(|(node, error, notes)| (Object::Node(node.into()), error, notes)),
        Kind::ServiceCidr => service_cidr::decode(value, key.clone())
            .map(|(range, error, notes)| (Object::ServiceCidr(range.into()), error, notes)),
        Kind::Namespace => namespace::decode(value, key.clone())
            .map(|(namespace, notes)| (Object::Namespace(namespace.into()), None, notes)),
        Kind::Pod => pod::decode(value, key.clone())
            .map(|(pod, error, notes)| (Object::Pod(pod.into()), error, notes)),
        Kind::IpAddressPool => pool::decode_pool(value, key.clone())
            .map(|(pool, error, notes)| (Object::IpAddressPool(pool.into()), error, notes)),
        Kind::L2Advertisement => pool::decode_advertisement(value, key.clone())
            .map(|(a, error, notes)| (Object::L2Advertisement(a.into()), error, notes)),
        Kind::LegacyConfig => match legacy::decode(value, key.clone(), metallb_namespace) {
            Ok(Some((config, notes))) => Ok((Object::LegacyConfig(config.into()), None, notes)),
            Ok(None) => {
                return Decoded::Ignored(legacy::misplaced_config_warning(
                    value,
                    &key,
                    metallb_namespace,
                ));
            }
            Err(error) => Err(error),
        },
        Kind::BgpPeer
        | Kind::BgpAdvertisement
        | Kind::BfdProfile
        | Kind::Community
        | Kind::Secret => {
            return bgp::decode(kind, value, key, metallb_namespace);
        }
        Kind::ProxyConfig => proxy_config::decode(value)
            .map(|(config, error, notes)| (Object::ProxyConfig(Box::new(config)), error, notes)),
    };
    match decoded {
        Ok(parts) => Decoded::of(parts),
        Err(error) => Decoded::Broken(Some((kind, key)), error, Vec::new()),
    }
}

/// The fields of an object that are not in its kind's schema. Empty for kinds that ferrolb does not read.
pub(crate) fn unknown_fields(value: &Value) -> Vec<Unknown> {
    let api_version = text(value, "/apiVersion").unwrap_or_default();
    match text(value, "/kind").map(|name| kind(name, api_version)) {
        Some(Ok(Some(kind))) => unknown::fields(value, kind),
        _ => Vec::new(),
    }
}

/// The text of the KubeProxyConfiguration in kubeadm's ConfigMap `kube-proxy`, and its field there; `None` if the value is not such a
/// ConfigMap.
pub(crate) fn embedded(value: &Value) -> Option<(&'static str, &str)> {
    const FIELD: &str = "data[config.conf]";
    let is = |pointer, word| text(value, pointer) == Some(word);
    if !(is("/kind", "ConfigMap") && is("/apiVersion", "v1") && is("/metadata/name", "kube-proxy"))
    {
        return None;
    }
    let inner = text(value, "/data/config.conf")?;
    Some((FIELD, yaml::embedded(inner)))
}

fn text<'v>(value: &'v Value, pointer: &str) -> Option<&'v str> {
    field(value, pointer)?.as_str().filter(|s| !s.is_empty())
}

/// Looks up a JSON pointer that has no escapes. Cheaper than [`Value::pointer`], which copies each segment twice to unescape it.
fn field<'v>(value: &'v Value, pointer: &str) -> Option<&'v Value> {
    let mut steps = pointer.split('/').skip(1);
    steps.try_fold(value, |value, step| value.get(step))
}

fn key(value: &Value, kind: Kind, default_namespace: &str) -> Result<ObjectKey, FieldError> {
    if kind == Kind::ProxyConfig {
        return Ok(ObjectKey::new("", "kube-proxy"));
    }
    let name = match field(value, "/metadata/name") {
        Some(Value::String(name)) if !name.is_empty() => name,
        Some(Value::Null | Value::String(_)) | None => {
            return Err(FieldError::new(
                "metadata.name",
                "is missing: name the object",
            ));
        }
        Some(_) => {
            return Err(FieldError::new(
                "metadata.name",
                "is not a string: put it in quotes",
            ));
        }
    };
    json::check_name("metadata.name", name, 253)?;
    if matches!(kind, Kind::Node | Kind::Namespace | Kind::ServiceCidr) {
        return Ok(ObjectKey::new("", name));
    }
    // MetalLB reads its objects in one namespace only.
    let default = match kind {
        Kind::IpAddressPool | Kind::L2Advertisement => METALLB_NAMESPACE,
        // A Secret defaults to its BGPPeer's namespace, as with `kubectl -n metallb-system apply`.
        _ if kind.is_bgp() => METALLB_NAMESPACE,
        _ => default_namespace,
    };
    let namespace = match field(value, "/metadata/namespace") {
        Some(Value::String(namespace)) if !namespace.is_empty() => namespace,
        Some(Value::Null | Value::String(_)) | None => default,
        Some(_) => {
            return Err(FieldError::new(
                "metadata.namespace",
                "is not a string: put it in quotes",
            ));
        }
    };
    json::check_name("metadata.namespace", namespace, 63)?;
    Ok(ObjectKey::new(namespace, name))
}
