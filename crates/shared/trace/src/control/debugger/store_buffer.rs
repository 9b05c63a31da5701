//! The stores that the preempted threads of a process have made, and that its other threads cannot see yet.
//!
//! The runtime keeps them in its own memory, where a debugger reads them. They consist of 64-bit words.

use super::Moment;

/// The most stores of one thread. Processors hold 40 to over 100.
pub const STORES_MAX: usize = 32;
/// The most loads that are remembered.
pub const LOADS_MAX: usize = 16;
/// The size of the largest store.
pub const BYTES_MAX: usize = 32;
/// The most threads with buffered stores at a time.
pub const THREADS_MAX: usize = 4;

/// A load or a store.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
pub struct Access {
    /// The debugger's clock before it.
    pub clock: u64,
    /// Its instruction.
    pub ip: u64,
    /// Its address.
    pub address: u64,
    /// Its size.
    pub bytes: u64,
    /// What a store has written, once its thread is preempted; before that, what it has overwritten.
    pub value: [u8; BYTES_MAX],
}

impl Access {
    const NONE: Self = Self { clock: 0, ip: 0, address: 0, bytes: 0, value: [0; BYTES_MAX] };

    /// The moment before it.
    #[must_use]
    pub fn moment(&self) -> Moment {
        Moment { clock: self.clock, ip: self.ip }
    }

    /// Whether it touches any of the `bytes` at `address`.
    #[must_use]
    pub fn overlaps(&self, address: u64, bytes: u64) -> bool {
        self.address < address.saturating_add(bytes) && address < self.address.saturating_add(self.bytes)
    }

    /// The bytes of [`Self::value`] that count.
    #[must_use]
    pub fn contents(&self) -> &[u8] {
        &self.value[..BYTES_MAX.min(self.bytes as usize)]
    }
}

/// The buffer of one thread.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct Buffer {
    /// The index of the thread.
    pub thread: u64,
    /// The ticket of the run that has made the stores.
    pub ticket: u64,
    /// 0 once they have reached memory.
    pub is_pending: u64,
    /// How many of `stores` there are.
    pub store_count: u64,
    /// How many of `loads` there are.
    pub load_count: u64,
    /// The stores, oldest first.
    pub stores: [Access; STORES_MAX],
    /// The loads from other addresses that have passed the first store.
    pub loads: [Access; LOADS_MAX],
}

/// The buffers of a process.
pub type Buffers = [Buffer; THREADS_MAX];

impl Buffer {
    /// A buffer without stores.
    pub const EMPTY: Self = Self {
        thread: 0,
        ticket: 0,
        is_pending: 0,
        store_count: 0,
        load_count: 0,
        stores: [Access::NONE; STORES_MAX],
        loads: [Access::NONE; LOADS_MAX],
    };

    /// Reads a buffer from the memory of a process.
    #[must_use]
    pub fn read(bytes: &[u8; size_of::<Self>()]) -> Self {
        let mut words = bytes.as_chunks::<8>().0.iter().copied();
        let [thread, ticket, is_pending, store_count, load_count] =
            [(); 5].map(|()| words.next().map_or(0, u64::from_le_bytes));
        let mut access = |_| {
            let [clock, ip, address, bytes] = [(); 4].map(|()| words.next().map_or(0, u64::from_le_bytes));
            let mut value = [0; BYTES_MAX];
            value.as_chunks_mut().0.fill_with(|| words.next().unwrap_or_default());
            Access { clock, ip, address, bytes, value }
        };
        Self {
            thread,
            ticket,
            is_pending,
            store_count,
            load_count,
            stores: core::array::from_fn(&mut access),
            loads: core::array::from_fn(access),
        }
    }

    /// Its stores.
    #[must_use]
    pub fn stores(&self) -> &[Access] {
        &self.stores[..STORES_MAX.min(self.store_count as usize)]
    }

    /// Its loads.
    #[must_use]
    pub fn loads(&self) -> &[Access] {
        &self.loads[..LOADS_MAX.min(self.load_count as usize)]
    }
}
