/**
 * A store's directory. Names are plain file names, without separators.
 *
 * Bytes are durable only after `sync` or `writeThrough`. Created, renamed and removed names are
 * durable only after `syncDirectory`. Calls reject with the platform's errors, such as EIO.
 */
export interface Disk {
  /** File names, unordered. */
  list(): Promise<string[]>
  /** Opens for reading and writing. Without `create`, a missing file rejects with ENOENT. */
  open(name: string, options: OpenFileOptions): Promise<DiskFile>
  /** Atomic; replaces `to`. */
  rename(from: string, to: string): Promise<void>
  remove(name: string): Promise<void>
  syncDirectory(): Promise<void>
  /** Space available to this process. Infinity if unlimited. */
  freeBytes(): Promise<number>
  /** Like {@link freeBytes}, but blocks for the few microseconds that it usually takes. */
  freeBytesNow(): number
  /** Size of the whole file system. Infinity if unlimited. */
  sizeBytes(): Promise<number>
}

export interface OpenFileOptions {
  readonly create: boolean
  /** Makes {@link DiskFile.writeThrough} faster, at the price of a second file descriptor. */
  readonly writesThrough?: boolean
}

export interface DiskFile {
  size(): Promise<number>
  /** Returns the number of bytes read. A read is short only at the end of the file. */
  read(target: Uint8Array, position: number): Promise<number>
  /** The chunks must not change until the promise resolves. */
  write(chunks: readonly Uint8Array[], position: number): Promise<void>
  /** Like {@link write}, but blocks. It is for a few bytes whose page is cached. */
  writeNow(bytes: Uint8Array, position: number): void
  /**
   * Writes and syncs these bytes. Does not sync other writes. The `syscall` of an error is
   * `'write'` only if no sync has failed.
   */
  writeThrough(chunks: readonly Uint8Array[], position: number): Promise<void>
  /**
   * `fdatasync`: makes all earlier writes durable. If it fails, the blocks that the file has gained
   * since its last sync may never hold data again, until `truncate` frees them (decision 0023).
   */
  sync(): Promise<void>
  truncate(size: number): Promise<void>
  /** Idempotent. Does not sync. */
  close(): Promise<void>
}

/** A power failure keeps or loses each sector as a whole. */
export const SECTOR_BYTES = 512
