//! The container images on the nodes. Each image name maps to a size and to a bitmap of the nodes that have the image.

use fixedbitset::FixedBitSet;
use knarr_value::{Str, Value};

use crate::HashMap;

/// An image under one of its names, and the nodes that have it.
#[derive(Clone, Debug, Default)]
pub struct Image {
    name: Str,
    pub bytes: i64,
    pub nodes: FixedBitSet,
    /// The number of nodes in the bitmap.
    pub count: usize,
}

#[derive(Clone, Debug, Default)]
pub struct Images {
    by_name: HashMap<Str, u32>,
    all: Vec<Image>,
    free: Vec<u32>,
    /// The images of each node, sorted.
    on: Vec<Vec<u32>>,
}

impl Images {
    pub fn get(&self, name: &str) -> Option<&Image> {
        self.by_name.get(name).map(|id| &self.all[*id as usize])
    }

    /// Replaces a node's images with the list from its status. Each image is indexed under all of its names. If
    /// `images` is None, the node's images are cleared.
    pub fn set_node_images(&mut self, node: usize, images: Option<&Value>) {
        if self.on.len() <= node {
            self.on.resize_with(node + 1, Vec::new);
        }
        let mut now = Vec::new();
        for image in images.and_then(Value::as_list).unwrap_or_default() {
            let bytes = image.get("sizeBytes").and_then(Value::as_i64).unwrap_or(0);
            let names = image.get("names").and_then(Value::as_list).unwrap_or_default();
            now.extend(names.iter().filter_map(Value::as_str).map(|name| self.intern(name, bytes)));
        }
        now.sort_unstable();
        now.dedup();
        let before = std::mem::take(&mut self.on[node]);
        if now != before {
            for id in now.iter().filter(|id| before.binary_search(id).is_err()) {
                let image = &mut self.all[*id as usize];
                image.nodes.grow_and_insert(node);
                image.count += 1;
            }
            for id in before.iter().filter(|id| now.binary_search(id).is_err()) {
                let image = &mut self.all[*id as usize];
                image.nodes.set(node, false);
                image.count -= 1;
                if image.count == 0 {
                    self.by_name.remove(&image.name);
                    self.free.push(*id);
                }
            }
        }
        self.on[node] = now;
    }

    /// Returns an image's id, and adds the image if it is new. As in kube-scheduler, the size comes from the first node
    /// that reports the image.
    fn intern(&mut self, name: &str, bytes: i64) -> u32 {
        if let Some(id) = self.by_name.get(name) {
            return *id;
        }
        let image = Image { name: Str::from(name), bytes, ..Image::default() };
        let id = if let Some(id) = self.free.pop() {
            self.all[id as usize] = image;
            id
        } else {
            self.all.push(image);
            self.all.len() as u32 - 1
        };
        self.by_name.insert(Str::from(name), id);
        id
    }
}
