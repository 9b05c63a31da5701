//! What the translator must know to write-protect generated code: above all, where a system call may write.

use crate::state::checked_memory;
use crate::state::level::is_syscall_level;
use crate::state::program_memory::Program;
use core::ops::Range;
use relive_dbi::Protector;
use relive_patch::nondet::tsc_trap;
use relive_sys::image::address_map::STACK_END;
use relive_sys::linux::constants::futex::WAKE_OP;
use relive_sys::linux::syscall::number::{FUTEX, KEYCTL, PROCESS_VM_WRITEV, SCHED_GETAFFINITY};
use relive_syscall_table::{Bytes, Output, Resolved};

/// A bound on an output whose size is not among the arguments.
const OUTPUT_BYTES_MAX: usize = 64 << 10;
/// The kernel's limit on the number of buffers, and of messages.
const IOV_MAX: usize = 1024;
const MMSGHDR_BYTES: usize = 64;

/// The protector of a process under the scheduler.
pub(super) struct Serial;

impl Protector for Serial {
    fn keeps_faults_unblocked(&self) -> bool {
        // The trap makes `SIGSEGV` a reserved signal. It is on in every process that has writable code.
        tsc_trap::is_on() || is_syscall_level()
    }

    fn unblock_faults(&self) {
        crate::upcalls::apply_signal_mask();
    }

    fn main_stack(&self) -> u64 {
        STACK_END as u64 - 1
    }

    fn outputs(&self, number: usize, arguments: &[usize; 6], visit: &mut dyn FnMut(Range<u64>)) {
        const FUTEX_COMMAND: usize = 0x7F;
        let mut ranges = Ranges(visit);
        let row = relive_syscall_table::row(number);
        match number {
            FUTEX if arguments[1] & FUTEX_COMMAND == WAKE_OP => ranges.add(arguments[4], size_of::<u32>()),
            FUTEX => ranges.add(arguments[0], size_of::<u32>()),
            // The runtime writes to the program's memory this way.
            PROCESS_VM_WRITEV => ranges.add_buffers(arguments[3], arguments[4]),
            _ => {}
        }
        let outputs = match row.resolve(number, arguments, &Program) {
            Ok(Resolved::Emulate(outputs)) => outputs,
            _ => row.execute_outputs,
        };
        for &output in outputs {
            ranges.add_output(output, number, arguments);
        }
    }
}

/// Reads words that the kernel is about to read. Unreadable ones are 0, since the call will fail there.
fn words<const N: usize>(address: usize) -> [usize; N] {
    let mut bytes = [[0; size_of::<usize>()]; N];
    if checked_memory::read(address, bytes.as_flattened_mut()) { bytes.map(usize::from_le_bytes) } else { [0; N] }
}

struct Ranges<'a>(&'a mut dyn FnMut(Range<u64>));

impl Ranges<'_> {
    fn add(&mut self, address: usize, bytes: usize) {
        if address != 0 && bytes != 0 {
            self.0(address as u64..address.saturating_add(bytes) as u64);
        }
    }

    fn add_buffers(&mut self, vector: usize, count: usize) {
        for index in 0..count.min(IOV_MAX) {
            let [address, bytes] = words(vector.wrapping_add(index * size_of::<[usize; 2]>()));
            self.add(address, bytes);
        }
    }

    fn add_message(&mut self, header: usize) {
        let [name, name_bytes, vector, count, control, control_bytes] = words(header);
        self.add(header, MMSGHDR_BYTES);
        self.add(name, name_bytes as u32 as usize);
        self.add_buffers(vector, count);
        self.add(control, control_bytes);
    }

    fn add_output(&mut self, output: Output, number: usize, arguments: &[usize; 6]) {
        let index = usize::from(output.argument);
        let pointer = arguments[index];
        let argument = |index: u8| arguments[usize::from(index)];
        match output.bytes {
            _ if pointer == 0 => {}
            Bytes::Buffers { count } => self.add_buffers(pointer, argument(count) as u32 as usize),
            Bytes::Message => self.add_message(pointer),
            Bytes::Messages { count } => {
                for number in 0..(argument(count) as u32 as usize).min(IOV_MAX) {
                    self.add_message(pointer.wrapping_add(number * MMSGHDR_BYTES));
                }
            }
            // Each of these structures has one pointer to the rest of the output.
            Bytes::Attribute | Bytes::Interfaces | Bytes::Ethtool => {
                self.add(pointer, OUTPUT_BYTES_MAX);
                let [attribute, interfaces, ethtool] = words(pointer);
                let rest = match output.bytes {
                    Bytes::Attribute => attribute,
                    Bytes::Interfaces => interfaces,
                    _ => ethtool,
                };
                self.add(rest, OUTPUT_BYTES_MAX);
            }
            Bytes::Result | Bytes::ResultAnd(_) => match number {
                SCHED_GETAFFINITY => self.add(pointer, arguments[index - 1]),
                KEYCTL => self.add(pointer, OUTPUT_BYTES_MAX),
                // The size follows the address, and leaves out the type of a message.
                _ => self.add(pointer, arguments[index + 1].saturating_add(size_of::<usize>())),
            },
            Bytes::Fitting { length } => self.add(pointer, argument(length)),
            _ => match relive_syscall_table::single(&[output], arguments, isize::MAX) {
                [_, 0] => self.add(pointer, OUTPUT_BYTES_MAX),
                [_, bytes] => self.add(pointer, bytes),
            },
        }
    }
}
