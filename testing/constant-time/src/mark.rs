//! The only unsafe code of this crate: requests to memcheck, as `valgrind.h` and `memcheck.h` define them for x86-64.
//! Outside valgrind the instructions have no effect.
#![allow(unsafe_code)]

use std::arch::asm;

const MAKE_UNDEFINED: u64 = 0x4d43_0001;
const MAKE_DEFINED: u64 = 0x4d43_0002;
const RUNNING_ON_VALGRIND: u64 = 0x1001;

fn request(number: u64, address: u64, length: u64) -> u64 {
    let arguments = [number, address, length, 0, 0, 0];
    let mut answer = 0_u64;
    // SAFETY: the four rotations add up to 128 bits, so rdi keeps its value; `xchg rbx, rbx` does nothing. Valgrind
    // reads the six words at rax and returns its answer in rdx. It changes only its own shadow state of the given
    // memory, not the memory.
    unsafe {
        asm!(
            "rol rdi, 3",
            "rol rdi, 13",
            "rol rdi, 61",
            "rol rdi, 51",
            "xchg rbx, rbx",
            in("rax") arguments.as_ptr(),
            inout("rdx") answer,
            options(nostack)
        );
    }
    answer
}

/// Returns whether the program runs under valgrind.
pub(crate) fn watched() -> bool {
    request(RUNNING_ON_VALGRIND, 0, 0) != 0
}

/// Marks bytes as secret: memcheck treats them as uninitialised, and tracks every value that is computed from them.
pub(crate) fn secret(bytes: &[u8]) {
    request(MAKE_UNDEFINED, bytes.as_ptr() as u64, bytes.len() as u64);
}

/// Marks bytes as public.
pub(crate) fn public(bytes: &[u8]) {
    request(MAKE_DEFINED, bytes.as_ptr() as u64, bytes.len() as u64);
}
