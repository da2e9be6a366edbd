//! Frames: length, kind, message. See proto/members.proto.

use std::io::{Error, ErrorKind};

use bytes::Bytes;
use knarr_base::limits;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The maximum size of a frame: a message with one entry (at most a megabyte and one transaction), or a piece of a
/// snapshot.
const FRAME_BYTES_MAX: usize = 16 << 20;
const _: () = assert!(limits::ENTRY_BYTES_MAX + limits::TXN_BYTES_MAX < FRAME_BYTES_MAX);

pub const HELLO: u8 = 1;
pub const REFUSAL: u8 = 2;
pub const MESSAGE: u8 = 3;
pub const PIECE: u8 = 4;
/// The kind of the empty frame that confirms that a snapshot was processed.
pub const SNAPSHOT_ACK: u8 = 5;

/// Either end of a connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Writes a frame; it is sent with the next flush.
pub async fn write(stream: &mut (impl AsyncWrite + Unpin), kind: u8, body: &[u8]) -> std::io::Result<()> {
    let length = u32::try_from(body.len() + 1).map_err(|_| ErrorKind::InvalidInput)?;
    let mut head = [0; 5];
    head[..4].copy_from_slice(&length.to_le_bytes());
    head[4] = kind;
    stream.write_all(&head).await?;
    stream.write_all(body).await
}

/// Reads a frame: its kind and body. Errors: the connection ended, or the data is not a frame.
pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<(u8, Bytes)> {
    let length = stream.read_u32_le().await? as usize;
    if length == 0 || length > FRAME_BYTES_MAX {
        return Err(Error::new(ErrorKind::InvalidData, "not a frame"));
    }
    let kind = stream.read_u8().await?;
    let mut body = vec![0; length - 1];
    stream.read_exact(&mut body).await?;
    Ok((kind, body.into()))
}
