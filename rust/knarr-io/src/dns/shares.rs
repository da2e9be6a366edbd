//! Fair sharing of the DNS server among clients. A client is an address, and a tenant is the pods of one namespace.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

#[derive(Default)]
pub(super) struct Tenant {
    pub namespace: Arc<str>,
    /// Held while a query of this tenant is being answered.
    pub turn: tokio::sync::Mutex<()>,
}

pub(super) struct Client {
    pub address: IpAddr,
    pub tenant: Arc<Tenant>,
}

#[derive(Default)]
pub(super) struct Clients {
    pods: HashMap<IpAddr, Arc<Tenant>>,
    /// All unknown addresses share this one tenant, because a pod with NET_RAW can spoof any number of addresses.
    others: Arc<Tenant>,
}

impl Clients {
    pub fn get(&self, address: IpAddr) -> Client {
        Client { address, tenant: self.pods.get(&address).unwrap_or(&self.others).clone() }
    }

    pub fn set(&mut self, namespaces: HashMap<IpAddr, String>) {
        let mut tenants: HashMap<_, _> = self.pods.drain().map(|(_, each)| (each.namespace.clone(), each)).collect();
        for (address, namespace) in namespaces {
            let new = |namespace: &Arc<str>| Arc::new(Tenant { namespace: namespace.clone(), ..Tenant::default() });
            self.pods.insert(address, tenants.entry(namespace.into()).or_insert_with_key(new).clone());
        }
    }
}

/// A pool that grants a slot only if `free > held by the client + held by its tenant`. A client's slots count in both
/// terms. So a client gets at most a third of the slots that others leave free, and a tenant gets at most half.
#[derive(Clone)]
pub(super) struct SlotPool(Arc<Mutex<SlotCounts>>);

struct SlotCounts {
    free: usize,
    held: HashMap<SlotHolder, usize>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum SlotHolder {
    Client(IpAddr),
    Tenant(Arc<str>),
}

pub(super) struct Slot {
    pool: SlotPool,
    holders: [SlotHolder; 2],
}

impl SlotPool {
    pub fn new(size: usize) -> SlotPool {
        SlotPool(Arc::new(Mutex::new(SlotCounts { free: size, held: HashMap::new() })))
    }

    pub fn try_acquire(&self, client: &Client) -> Option<Slot> {
        let holders = [SlotHolder::Client(client.address), SlotHolder::Tenant(client.tenant.namespace.clone())];
        let mut counts = self.0.lock();
        if holders.iter().filter_map(|holder| counts.held.get(holder)).sum::<usize>() >= counts.free {
            return None;
        }
        counts.free -= 1;
        for holder in &holders {
            *counts.held.entry(holder.clone()).or_default() += 1;
        }
        Some(Slot { pool: self.clone(), holders })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut counts = self.pool.0.lock();
        counts.free += 1;
        for holder in &self.holders {
            match counts.held.get_mut(holder) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(counts.held.remove(holder)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_many_pods_nor_many_unknown_addresses_take_a_whole_pool() {
        let address = |number: u8| IpAddr::from([10, 0, 0, number]);
        let (mut clients, pool) = (Clients::default(), SlotPool::new(120));
        clients.set((0..=100).map(|n| (address(n), if n < 100 { "noisy" } else { "quiet" }.to_owned())).collect());
        let take_all =
            |number| std::iter::from_fn(|| pool.try_acquire(&clients.get(address(number)))).collect::<Vec<_>>();
        let held = [0..1, 1..100, 101..200, 100..101].map(|numbers| numbers.flat_map(take_all).collect::<Vec<_>>());
        assert_eq!(held.each_ref().map(Vec::len), [40, 20, 30, 10]);
        drop(held);
        let counts = pool.0.lock();
        assert_eq!((counts.free, counts.held.len()), (120, 0));
    }
}
