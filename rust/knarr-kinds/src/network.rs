//! IPv4 networks in the settings of kinds.

use std::net::Ipv4Addr;

use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// An IPv4 network for a cluster's Services or pods. Its prefix length is between 8 and 30.
#[derive(Clone, Copy, Debug)]
pub struct Network {
    pub address: Ipv4Addr,
    pub prefix: u8,
}

impl Network {
    pub fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = text.split_once('/')?;
        let (address, prefix) = (address.parse().ok()?, prefix.parse().ok()?);
        (8..=30).contains(&prefix).then_some(Self { address, prefix })
    }
}

impl<'de> Deserialize<'de> for Network {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        Self::parse(&text).ok_or_else(|| D::Error::custom(format!("{text:?} is no IPv4 network such as 10.96.0.0/16")))
    }
}
