import { closeSync, openSync } from 'node:fs'
import { isatty } from 'node:tty'

const terminals = [0, 1, 2].filter((fd) => isatty(fd))

/**
 * Node.js undoes `nohup`, because it resets ignored signals when it starts. But `nohup` also moves
 * the streams away from the terminal, and that still shows. On macOS and BSD, it leaves the input.
 */
const ignoresHangUp = terminals.every((fd) => fd === 0 && process.platform !== 'linux')

/** Every process of the command calls this first. The library leaves signals to the application. */
export function setSignalDefaults(): void {
  // Node.js would open its debugger to all local users. Tools that rotate logs send this signal.
  process.on('SIGUSR1', () => {})
  if (ignoresHangUp) process.on('SIGHUP', () => {})
  // Node.js aborts at its exit if it cannot restore a terminal's mode, but it skips closed ones.
  process.on('exit', () => {
    for (const fd of terminals) if (hasHungUp(fd)) closeSync(fd)
  })
}

/**
 * Calls `stop` when the terminal hangs up, unless the process runs under `nohup`. Both the shell
 * and the kernel may send the signal, so this must not count as a second request to stop.
 */
export function onHangUp(stop: () => void): void {
  if (!ignoresHangUp) process.on('SIGHUP', stop)
}

/** True if the stream was a terminal that is gone now. */
export function hasHungUp(fd: number): boolean {
  return terminals.includes(fd) && !isatty(fd)
}

/**
 * True if the process was started from a terminal, and is meant to outlive it. A service has no
 * terminal, so a SIGHUP that it gets was sent on purpose.
 */
export function outlivesTerminal(): boolean {
  try {
    closeSync(openSync('/dev/tty', 'r'))
    return ignoresHangUp
  } catch {
    return false
  }
}
