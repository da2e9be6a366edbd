"""Makes a thread of another process run a system call. Source: ptrace(2), syscall(2), vdso(7).

Only the thread that has seized a tracee may use it. When that thread ends, the kernel releases all of its tracees.
"""

import ctypes
import os
import platform
import signal
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from knarr.kits.system.process import Process

DETACH, SYSCALL = 17, 24
GETREGSET, SETREGSET, SEIZE, INTERRUPT, SETSIGMASK = 0x4204, 0x4205, 0x4206, 0x4207, 0x420B
TRACESYSGOOD = 1
NT_PRSTATUS = 1
WALL = 0x40000000
SYSCALL_STOP = 0x85  # SIGTRAP, marked by TRACESYSGOOD
STEP_SECONDS = 0.001

_libc = ctypes.CDLL(None, use_errno=True)


@dataclass(frozen=True, kw_only=True)
class _Abi:
    """How a 64-bit process calls the kernel. A register is given as its index in the kernel's `user_regs_struct`."""

    instruction: bytes
    register_count: int
    program_counter: int
    call_registers: tuple[int, ...]  # the call's number, then its arguments
    wait4: int
    exit_group: int


_ABIS = {
    "x86_64": _Abi(
        instruction=b"\x0f\x05",
        register_count=27,
        program_counter=16,
        call_registers=(10, 14, 13, 12, 7),
        wait4=61,
        exit_group=231,
    ),
    "aarch64": _Abi(
        instruction=b"\x01\x00\x00\xd4",
        register_count=34,
        program_counter=32,
        call_registers=(8, 0, 1, 2, 3),
        wait4=260,
        exit_group=94,
    ),
}


class Tracee:
    """A seized thread, which runs no further instruction of its own. All methods raise OSError."""

    def __init__(self, thread_id: int) -> None:
        self._id = thread_id
        self._abi = _ABIS[platform.machine()]
        self._stop_signal = 0
        self._trace(SEIZE, 0, TRACESYSGOOD)
        self._trace(INTERRUPT)

    def is_stopped(self) -> bool:
        """Whether the thread has stopped. If it has ended instead, this call lets its parent see that."""
        with suppress(ChildProcessError):
            thread_id, status = os.waitpid(self._id, os.WNOHANG | WALL)
            if thread_id:
                self._stop_signal = os.WSTOPSIG(status) if os.WIFSTOPPED(status) else 0
        return bool(self._stop_signal)

    def reap_child(self) -> None:
        """Make the stopped thread collect one child that has ended.

        There is no timeout, even in a frozen container: a thread that is released during the call would crash.
        """
        self._prepare_call(self._abi.wait4, -1, 0, os.WNOHANG | WALL, 0)
        syscall_stops = 0
        while syscall_stops < 2:  # one at the call's entry, and one at its exit
            if Process.of(self._id) is None:
                raise ProcessLookupError
            if self._stop_signal:
                self._stop_signal = 0
                self._trace(SYSCALL)
            time.sleep(STEP_SECONDS)
            if self.is_stopped() and self._stop_signal == SYSCALL_STOP:
                syscall_stops += 1

    def exit(self, code: int) -> None:
        """Make the stopped thread end its process with this exit code."""
        self._prepare_call(self._abi.exit_group, code)
        self._stop_signal = 0
        os.kill(self._id, signal.SIGCONT)  # The process may have been stopped before it was seized.
        self._trace(DETACH)

    def _prepare_call(self, *number_and_arguments: int) -> None:
        registers = (ctypes.c_long * self._abi.register_count)()
        vector = (ctypes.c_size_t * 2)(ctypes.addressof(registers), ctypes.sizeof(registers))
        self._trace(GETREGSET, NT_PRSTATUS, ctypes.addressof(vector))
        if vector[1] != ctypes.sizeof(registers):
            raise OSError(f"thread {self._id} is not of a 64-bit program")
        registers[self._abi.program_counter] = self._find_call_instruction()
        for index, value in zip(self._abi.call_registers, number_and_arguments, strict=False):
            registers[index] = value
        all_signals = ctypes.c_int64(-1)  # A pending signal must not end the process first.
        self._trace(SETSIGMASK, ctypes.sizeof(all_signals), ctypes.addressof(all_signals))
        self._trace(SETREGSET, NT_PRSTATUS, ctypes.addressof(vector))

    def _find_call_instruction(self) -> int:
        """The address of a system call instruction in the vDSO, so that no memory has to be written."""
        directory = Path(f"/proc/{self._id}")
        for line in (directory / "maps").read_bytes().splitlines():
            addresses, *fields = line.split()
            if fields[4:] == [b"[vdso]"]:
                start, end = (int(each, 16) for each in addresses.split(b"-"))
                with open(directory / "mem", "rb", buffering=0) as memory:
                    offset = os.pread(memory.fileno(), end - start, start).find(self._abi.instruction)
                if offset >= 0:
                    return start + offset
        raise OSError(f"thread {self._id} has no vDSO")

    def _trace(self, request: int, address: int = 0, data: int = 0) -> None:
        if _libc.ptrace(*map(ctypes.c_long, (request, self._id, address, data))) < 0:
            number = ctypes.get_errno()
            raise OSError(number, f"cannot trace thread {self._id}: {os.strerror(number)}")
