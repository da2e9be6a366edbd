//! Networks of either IP family, for the addresses of Services and the ranges of Nodes.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::de::Error;
use serde::{Deserialize, Deserializer};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    Ipv4,
    Ipv6,
}

impl Family {
    /// The family of a valid address or range.
    pub fn of(text: &str) -> Self {
        if text.contains(':') { Self::Ipv6 } else { Self::Ipv4 }
    }

    /// The name in `spec.ipFamilies`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ipv4 => "IPv4",
            Self::Ipv6 => "IPv6",
        }
    }

    pub fn bits(self) -> u8 {
        match self {
            Self::Ipv4 => 32,
            Self::Ipv6 => 128,
        }
    }
}

/// A network, identified by its first address. Networks sort by that address. In a tie, the larger network comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Network {
    pub family: Family,
    first: u128,
    pub prefix: u8,
}

impl Network {
    /// The network that contains `address`. The prefix length must fit its family.
    pub fn new(address: IpAddr, prefix: u8) -> Self {
        let (family, number) = split_address(address);
        let unmasked = Self { family, first: number, prefix };
        Self { first: number & !unmasked.last_offset(), ..unmasked }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = text.split_once('/')?;
        let prefix = prefix.parse().ok().filter(|prefix| *prefix <= Family::of(address).bits())?;
        Some(Self::new(address.parse().ok()?, prefix))
    }

    /// Parses a network that can supply the addresses of Services: IPv4 from /8 to /30, or IPv6 of any size.
    pub fn parse_usable(text: &str) -> Option<Self> {
        Self::parse(text).filter(|network| network.family == Family::Ipv6 || (8..=30).contains(&network.prefix))
    }

    /// The distance from the first address to the last. Unlike the number of addresses, it always fits into 128 bits.
    pub fn last_offset(self) -> u128 {
        u128::MAX.checked_shr(u32::from(128 - self.family.bits() + self.prefix)).unwrap_or(0)
    }

    /// The address at an offset of at most [`Self::last_offset`].
    pub fn address(self, offset: u128) -> IpAddr {
        match self.family {
            Family::Ipv4 => Ipv4Addr::from_bits((self.first + offset) as u32).into(),
            Family::Ipv6 => Ipv6Addr::from_bits(self.first + offset).into(),
        }
    }

    /// The offset of an address, if the network contains it.
    pub fn offset_of(self, address: IpAddr) -> Option<u128> {
        let (family, number) = split_address(address);
        number.checked_sub(self.first).filter(|offset| family == self.family && *offset <= self.last_offset())
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.offset_of(other.address(0)).is_some() || other.offset_of(self.address(0)).is_some()
    }

    /// The number of subnets with this prefix length, but at most 2^32.
    pub fn subnet_count(self, prefix: u8) -> u64 {
        1 << (prefix - self.prefix).min(32)
    }

    pub fn subnet(self, prefix: u8, index: u64) -> Self {
        Self { first: self.first + (u128::from(index) << (self.family.bits() - prefix)), prefix, ..self }
    }
}

fn split_address(address: IpAddr) -> (Family, u128) {
    match address {
        IpAddr::V4(address) => (Family::Ipv4, address.to_bits().into()),
        IpAddr::V6(address) => (Family::Ipv6, address.to_bits()),
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address(0), self.prefix)
    }
}

/// Accepts only IPv4, because the kinds' settings contain only IPv4 networks. IPv6 networks come from API objects.
impl<'de> Deserialize<'de> for Network {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        let network = Self::parse_usable(&text).filter(|network| network.family == Family::Ipv4);
        network.ok_or_else(|| D::Error::custom(format!("{text:?} is no IPv4 network such as 10.96.0.0/16")))
    }
}
