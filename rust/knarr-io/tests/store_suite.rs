//! Goal and method: see the module `suite`.

use knarr_io::{LocalStore, Options};

use crate::suite;

#[tokio::test(flavor = "multi_thread")]
async fn the_embedded_store_behaves_like_every_store() {
    let dir = std::env::temp_dir().join(format!("knarr-store-suite-{}", std::process::id()));
    let options = Options { maintenance: std::time::Duration::from_millis(200), ..Options::default() };
    let store = LocalStore::open(&dir, options).expect("a new directory");
    suite::check(store.clone()).await;
    suite::check_expiry(store.clone()).await;
    store.close();
    let _ = std::fs::remove_dir_all(&dir);
}
