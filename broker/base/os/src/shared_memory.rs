//! Read-only memory that one process fills, and passes to others over a unix socket.
#![expect(unsafe_code, reason = "memory mappings have no safe interface")]

use std::fs::File;
use std::io::{self, BufWriter, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::{ptr, slice};

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, fcntl_get_seals, memfd_create};
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap, munmap};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

/// Seals with which no process can change the memory, or make a read of it fail.
const SEALS: SealFlags = SealFlags::WRITE.union(SealFlags::SHRINK);

const WRITE_BUFFER_BYTES: usize = 64 * 1024;

/// Memory that never changes. It is freed when all processes have dropped it.
pub struct SharedMemory {
    file: File,
    start: *const u8,
    bytes: usize,
}

// SAFETY: the pointer refers to read-only memory that this value owns, and that belongs to no thread.
unsafe impl Send for SharedMemory {}
// SAFETY: as for `Send`.
unsafe impl Sync for SharedMemory {}

impl SharedMemory {
    /// Returns memory with the bytes that `fill` writes, which must be at least one.
    pub fn new(fill: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>) -> io::Result<Self> {
        let file = memfd_create("dunlin", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
        let mut out = BufWriter::with_capacity(WRITE_BUFFER_BYTES, File::from(file));
        fill(&mut out)?;
        let file = out.into_inner()?;
        fcntl_add_seals(&file, SEALS)?;
        Self::map(file.into())
    }

    /// Maps a file that [`receive`] has returned.
    pub fn map(file: OwnedFd) -> io::Result<Self> {
        if !fcntl_get_seals(&file)?.contains(SEALS) {
            return Err(io::Error::other("the shared memory is not sealed"));
        }
        let file = File::from(file);
        let bytes = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
        // Older kernels refuse shared mappings of a sealed file. A private one also shares all pages that it only reads.
        // SAFETY: the kernel chooses an unused address.
        let start = unsafe {
            mmap(
                ptr::null_mut(),
                bytes,
                ProtFlags::READ,
                MapFlags::PRIVATE,
                &file,
                0,
            )?
        };
        let start = start.cast_const().cast();
        Ok(SharedMemory { file, start, bytes })
    }

    /// Sends one byte and the memory to a process that calls [`receive`].
    pub fn send(&self, socket: impl AsFd, byte: u8) -> io::Result<()> {
        let files = [self.file.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&files));
        sendmsg(
            socket,
            &[IoSlice::new(&[byte])],
            &mut control,
            SendFlags::NOSIGNAL,
        )?;
        Ok(())
    }

    /// Stops counting the pages towards the resident memory of this process, until it reads them again.
    pub fn release_pages(&self) -> io::Result<()> {
        // SAFETY: the range is this value's mapping. No page of it was written, so later reads get the same bytes.
        Ok(unsafe {
            madvise(
                self.start.cast_mut().cast(),
                self.bytes,
                Advice::LinuxDontNeed,
            )
        }?)
    }
}

impl AsRef<[u8]> for SharedMemory {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the mapping lives as long as this value, and the seals keep its bytes readable and constant.
        unsafe { slice::from_raw_parts(self.start, self.bytes) }
    }
}

impl Drop for SharedMemory {
    fn drop(&mut self) {
        // SAFETY: the range is this value's mapping, and no reference to it outlives the value.
        let unmapped = unsafe { munmap(self.start.cast_mut().cast(), self.bytes) };
        debug_assert!(unmapped.is_ok(), "the range is a whole mapping");
    }
}

/// Reads from a unix socket. Returns the number of bytes, and the file if [`SharedMemory::send`] has sent one of them.
pub fn receive(socket: impl AsFd, buffer: &mut [u8]) -> io::Result<(usize, Option<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let buffers = &mut [IoSliceMut::new(buffer)];
    let received = recvmsg(socket, buffers, &mut control, RecvFlags::CMSG_CLOEXEC)?;
    let file = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    Ok((received.bytes, file))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn the_receiver_reads_the_memory_after_the_sender_has_dropped_it() {
        let (mut near, far) = UnixStream::pair().unwrap();
        let memory = SharedMemory::new(|out| out.write_all(&[7; 100_000])).unwrap();
        near.write_all(b"a").unwrap();
        memory.send(&near, b'b').unwrap();
        drop(memory);

        let mut buffer = [0; 1];
        assert!(matches!(receive(&far, &mut buffer), Ok((1, None))));
        let (_, file) = receive(&far, &mut buffer).unwrap();
        assert_eq!(&buffer, b"b");
        let memory = SharedMemory::map(file.unwrap()).unwrap();
        assert!(memory.as_ref() == [7; 100_000]);
        memory.release_pages().unwrap();
        assert!(memory.as_ref() == [7; 100_000]);
    }

    #[test]
    fn memory_that_can_change_is_refused() {
        let file = memfd_create("test", MemfdFlags::ALLOW_SEALING).unwrap();
        rustix::io::write(&file, b"x").unwrap();
        assert!(SharedMemory::map(file).is_err());
    }
}
