//! The parsers of the log store. The first byte of an input chooses between its files and its queries.

mod files;
mod query;
mod store;

pub fn run(data: &[u8]) {
    match data {
        [b'f', rest @ ..] => files::run(rest),
        [b'q', rest @ ..] => query::run(rest),
        _ => {}
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let marked = |mark: u8, seeds: Vec<Vec<u8>>| seeds.into_iter().map(move |seed| [vec![mark], seed].concat());
    marked(b'f', files::seeds()).chain(marked(b'q', query::seeds())).collect()
}
