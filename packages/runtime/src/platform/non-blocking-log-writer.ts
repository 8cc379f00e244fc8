import { constants, fstatSync, openSync, writeSync } from 'node:fs'
import { escapeControls, unpooledCopy } from '@cordillera/base'
import { setTimeout } from './host-timers.js'

/** Thousands of lines bridge a slow reader, and a stuck one cannot exhaust the memory. */
const QUEUED_BYTES_MAX = 1 << 20
/** Nothing reports that the output has room again. Much slower polls would drop more lines. */
const FULL_OUTPUT_POLL_MS = 50
/** How long an exiting process waits for a slow reader. */
const EXIT_WAIT_MS = 1_000

/** Returns the number of bytes written. Throws `EAGAIN` instead of waiting. */
type TryWrite = (bytes: Uint8Array) => number

/**
 * Writes log lines without ever waiting for their reader. A line goes out at once if it can, so
 * that a crash does not lose it. Otherwise it joins a bounded queue, which drops its oldest lines:
 * the last ones say why a process ended.
 */
export class NonBlockingLogWriter {
  linesDropped = 0
  readonly #tryWrite: TryWrite
  readonly #queue: Buffer[] = []
  #queuedBytes = 0
  /** The rest of the line that is being written. Dropping it would garble the next line. */
  #current: Buffer | undefined
  #linesReported = 0
  #retry: NodeJS.Timeout | undefined

  constructor(tryWrite: TryWrite) {
    this.#tryWrite = tryWrite
  }

  /** Escapes control characters, because a line may quote what a client has sent. */
  write(line: string): void {
    const bytes = unpooledCopy(Buffer.from(escapeControls(line)))
    this.#queue.push(bytes)
    this.#queuedBytes += bytes.length
    if (this.#queuedBytes > QUEUED_BYTES_MAX) this.flush()
    while (this.#queuedBytes > QUEUED_BYTES_MAX && this.#queue.length > 1) {
      this.#takeLine()
      this.linesDropped++
    }
    this.#flushOrRetry()
  }

  /** Writes as much as the reader takes. Returns false if the reader is not keeping up. */
  flush(): boolean {
    while (this.#current !== undefined || this.#queue.length > 0) {
      try {
        this.#current ??= this.#takeLine()
        const written = this.#tryWrite(this.#current)
        this.#current = written < this.#current.length ? this.#current.subarray(written) : undefined
        if (this.#current === undefined) this.#reportDrops()
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code === 'EAGAIN') return false
        // The disk is full, or the reader is gone.
        this.#current = undefined
        this.linesDropped++
      }
    }
    return true
  }

  flushBeforeExit(): void {
    for (let ms = 0; !this.flush() && ms < EXIT_WAIT_MS; ms += 5) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5)
    }
  }

  #flushOrRetry(): void {
    if (this.flush() || this.#retry !== undefined) return
    this.#retry = setTimeout(() => {
      this.#retry = undefined
      this.#flushOrRetry()
    }, FULL_OUTPUT_POLL_MS).unref()
  }

  #takeLine(): Buffer {
    const line = this.#queue.shift()!
    this.#queuedBytes -= line.length
    return line
  }

  #reportDrops(): void {
    const lines = this.linesDropped - this.#linesReported
    if (lines === 0) return
    this.#linesReported = this.linesDropped
    const report = {
      level: 'warn',
      time: new Date().toISOString(),
      pid: process.pid,
      event: 'log-lines-dropped',
      lines,
    }
    this.#current = Buffer.from(`${JSON.stringify(report)}\n`)
  }
}

const outputs = new Map<number, NonBlockingLogWriter>()

/** All loggers of a descriptor share one output, so that their lines never mix. */
export function logWriterTo(fd: number): NonBlockingLogWriter {
  if (outputs.size === 0) {
    process.once('exit', () => {
      for (const output of outputs.values()) output.flushBeforeExit()
    })
  }
  if (!outputs.has(fd)) outputs.set(fd, new NonBlockingLogWriter(nonBlockingWriter(fd)))
  return outputs.get(fd)!
}

/** Counts for the whole process. */
export function logLinesDropped(): number {
  return [...outputs.values()].reduce((sum, output) => sum + output.linesDropped, 0)
}

/**
 * Processes that inherit a descriptor share its blocking mode, and Node.js resets the mode when a
 * child starts or exits. So a pipe or terminal is opened again, which gives it a mode of its own.
 * Where that is impossible, as for a socket, the mode is set before each write.
 */
function nonBlockingWriter(fd: number): TryWrite {
  const { isatty } = process.getBuiltinModule('node:tty')
  try {
    if (process.platform === 'linux' && (isatty(fd) || fstatSync(fd).isFIFO())) {
      const own = openSync(`/proc/self/fd/${fd}`, constants.O_WRONLY | constants.O_NONBLOCK | constants.O_NOCTTY)
      return (bytes) => writeSync(own, bytes)
    }
  } catch {
    // The pipe belongs to another user, or /proc is missing.
  }
  const stream = fd === 1 ? process.stdout : fd === 2 ? process.stderr : undefined
  const handle = (stream as { _handle?: { setBlocking?(isBlocking: boolean): void } } | undefined)?._handle
  const canUnblock = process.platform !== 'win32' && !isatty(fd)
  return (bytes) => {
    if (canUnblock) handle?.setBlocking?.(false)
    return writeSync(fd, bytes)
  }
}
