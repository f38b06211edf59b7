#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{Deserializer, Error as _, IgnoredAny, IntoDeserializer, Visitor};
use serde::{Deserialize, forward_to_deserialize_any};

use super::super::{pool, proxy_config};
use super::*;

/// A kind of our own groups, with its specification.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(dead_code)] // Only the names of the fields are used.
struct Whole<Spec> {
    api_version: IgnoredAny,
    kind: IgnoredAny,
    metadata: Option<ObjectMeta>,
    spec: Option<Spec>,
    status: Option<IgnoredAny>,
}

/// Follows a path of fields through a type, and reports the fields of the type at its end as an error.
#[derive(Clone, Copy)]
struct Path<'a>(&'a [&'static str]);

impl IntoDeserializer<'static> for Path<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl Deserializer<'static> for Path<'_> {
    type Error = Error;

    fn deserialize_struct<V: Visitor<'static>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.0 {
            [] => Err(Error::custom(fields.join(","))),
            [next, rest @ ..] => {
                let only = std::iter::once((*next, Path(rest)));
                visitor.visit_map(MapDeserializer::new(only))
            }
        }
    }

    fn deserialize_option<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_seq<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(std::iter::once(self)))
    }

    fn deserialize_any<V: Visitor<'static>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("no fields"))
    }

    forward_to_deserialize_any! {
        <V: Visitor<'static>>
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct newtype_struct tuple
        tuple_struct map enum identifier ignored_any
    }
}

/// Compares the table with a type, from a path on.
fn same<T: Deserialize<'static>>(table: &Type, path: &mut Vec<&'static str>) {
    let Err(fields) = T::deserialize(Path(path)) else {
        panic!("{path:?} has no fields");
    };
    let known: Vec<&str> = table.fields().iter().map(|(name, _)| *name).collect();
    assert_eq!(known.join(","), fields.to_string(), "{path:?}");
    for (name, of) in table.fields() {
        if let Some(of @ Type::Fields(_)) = of {
            path.push(name);
            same::<T>(of, path);
            path.pop();
        }
    }
}

#[test]
fn the_table_has_the_fields_of_the_types() {
    let path = &mut Vec::new();
    same::<core::Service>(of(Kind::Service), path);
    same::<EndpointSlice>(of(Kind::EndpointSlice), path);
    same::<core::Node>(of(Kind::Node), path);
    same::<core::Namespace>(of(Kind::Namespace), path);
    same::<ServiceCIDR>(of(Kind::ServiceCidr), path);
    same::<core::Pod>(of(Kind::Pod), path);
    same::<core::ConfigMap>(of(Kind::LegacyConfig), path);
    same::<Whole<pool::PoolSpec>>(of(Kind::IpAddressPool), path);
    same::<Whole<pool::AdvertisementSpec>>(of(Kind::L2Advertisement), path);
    same::<proxy_config::ProxyConfigJson>(of(Kind::ProxyConfig), path);
}
