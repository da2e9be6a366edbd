//! Goal and method: see the module `suite`.

use crate::suite;

#[tokio::test]
async fn the_store_in_memory_behaves_like_every_store() {
    suite::check(knarr_store::MemoryStore::new()).await;
}
