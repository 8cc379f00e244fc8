import { fdatasync, fsync, writeSync, writev } from 'node:fs'
import type { FileHandle } from 'node:fs/promises'
import { Deferred } from '@cordillera/base'

/** Replaces `file.sync()`, which throws under Yarn's Plug'n'Play. Await it before closing the file. */
export function syncFile({ fd }: FileHandle): Promise<void> {
  return new Promise((resolve, reject) => fsync(fd, (error) => (error ? reject(error) : resolve())))
}

/**
 * A `FileHandle` that writes and syncs through its descriptor. Yarn's Plug'n'Play has its own
 * `FileHandle`, which cannot sync. Its `writev` also makes one call for each chunk, and goes on
 * after a short write, which would put the later chunks in the wrong place.
 */
export class DescriptorHandle {
  readonly #file: FileHandle
  #pending = 0
  #idle: Deferred | undefined
  #closing: Promise<void> | undefined

  constructor(file: FileHandle) {
    this.#file = file
  }

  get isClosed(): boolean {
    return this.#file.fd === -1
  }

  async size(): Promise<number> {
    return (await this.#file.stat()).size
  }

  /** Returns the number of bytes read. */
  async read(target: Uint8Array, position: number): Promise<number> {
    return (await this.#file.read(target, 0, target.length, position)).bytesRead
  }

  /** Returns the number of bytes written. */
  write(chunks: readonly Uint8Array[], position: number): Promise<number> {
    return this.#call((fd, done) => writev(fd, chunks, position, done))
  }

  /** Returns the number of bytes written. */
  writeNow(bytes: Uint8Array, position: number): number {
    this.#assertOpen()
    return writeSync(this.#file.fd, bytes, 0, bytes.length, position)
  }

  datasync(): Promise<void> {
    return this.#call(fdatasync)
  }

  truncate(size: number): Promise<void> {
    return this.#file.truncate(size)
  }

  /** Waits for pending calls, because the next file to be opened may get the same descriptor. */
  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    if (this.#pending > 0) {
      this.#idle = new Deferred()
      await this.#idle.promise
    }
    await this.#file.close()
  }

  #assertOpen(): void {
    if (this.#closing !== undefined) throw Object.assign(new Error('file closed'), { code: 'EBADF' })
  }

  #call<Result>(start: (fd: number, done: (error: Error | null, result?: Result) => void) => void): Promise<Result> {
    return new Promise((resolve, reject) => {
      this.#assertOpen()
      start(this.#file.fd, (error, result) => {
        if (--this.#pending === 0) this.#idle?.resolve()
        if (error) reject(error)
        else resolve(result as Result)
      })
      this.#pending++
    })
  }
}
