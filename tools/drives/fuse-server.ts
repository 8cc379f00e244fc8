import { closeSync, fstatSync, ftruncateSync, openSync, readSync, writeSync } from 'node:fs'
import { constants } from 'node:os'
import { BLOCK_BYTES, type Cut, type Fault, RecordingDrive, ZERO_BLOCK } from './recording-drive.ts'

/**
 * A process that serves each recording drive as a file, named after its id. It speaks the FUSE
 * protocol itself, whose structures are in the kernel's `include/uapi/linux/fuse.h`.
 *
 * One more file, `control`, takes a command as JSON, and then holds the answer.
 */

const { EIO, ENOENT, ENOSYS } = constants.errno
/** `/dev/fuse`, which run.ts has opened for this process and for the one that mounts it. */
const DEVICE_FD = 3
const [ROOT_ID, CONTROL_ID] = [1, 2]
const OPCODES = {
  lookup: 1,
  forget: 2,
  getattr: 3,
  setattr: 4,
  open: 14,
  read: 15,
  write: 16,
  statfs: 17,
  release: 18,
  fsync: 20,
  flush: 25,
  init: 26,
  interrupt: 36,
  destroy: 38,
  batchForget: 42,
}
/** The sizes of the protocol's structures. */
const BYTES = {
  inHeader: 40,
  outHeader: 16,
  initOut: 64,
  entryOut: 40,
  attrOut: 16,
  attr: 88,
  openOut: 16,
  writeIn: 40,
  writeOut: 8,
  statfsOut: 80,
}
const [VERSION_MAJOR, VERSION_MINOR] = [7, 31]
const [FUSE_BIG_WRITES, FUSE_MAX_PAGES] = [1 << 5, 1 << 22]
/** Keeps the kernel from caching a drive's file, so that every request arrives here. */
const FOPEN_DIRECT_IO = 1
const [DIRECTORY_MODE, FILE_MODE] = [0o40700, 0o100600]
const WRITE_BYTES_MAX = 1 << 20
const MOUNT_POLL_MS = 10
const EMPTY = Buffer.alloc(0)

const drives = new Map<number, RecordingDrive>()
let lastId = CONTROL_ID
let controlAnswer = EMPTY

function add(drive: RecordingDrive) {
  drives.set(++lastId, drive)
  return lastId
}

export type Commands = typeof COMMANDS
const COMMANDS = {
  load({ path }: { path: string }) {
    const fd = openSync(path, 'r')
    const { size } = fstatSync(fd)
    const blocks = new Map<number, Buffer>()
    const [chunk, zeros] = [Buffer.alloc(WRITE_BYTES_MAX), Buffer.alloc(WRITE_BYTES_MAX)]
    for (let offset = 0; offset < size; offset += chunk.length) {
      readSync(fd, chunk, 0, chunk.length, offset)
      if (chunk.equals(zeros)) continue
      for (let at = 0; at < chunk.length; at += BLOCK_BYTES) {
        const block = chunk.subarray(at, at + BLOCK_BYTES)
        if (!block.equals(ZERO_BLOCK)) blocks.set((offset + at) / BLOCK_BYTES, Buffer.from(block))
      }
    }
    closeSync(fd)
    return add(new RecordingDrive(size, blocks))
  },
  save({ id, path }: { id: number; path: string }) {
    const { bytes, initialBlocks } = drives.get(id)!
    const fd = openSync(path, 'w')
    ftruncateSync(fd, bytes)
    for (const [number, block] of initialBlocks) writeSync(fd, block, 0, BLOCK_BYTES, number * BLOCK_BYTES)
    closeSync(fd)
  },
  cut: ({ id, cut }: { id: number; cut: Cut }) => add(drives.get(id)!.cut(cut)),
  flushes: ({ id }: { id: number }) => drives.get(id)!.flushes(),
  setFault: ({ id, fault }: { id: number; fault?: Fault }) => drives.get(id)!.setFault(fault),
  strikes: ({ id }: { id: number }) => drives.get(id)!.strikes,
  drop: ({ id }: { id: number }) => drives.delete(id),
}

/** Builds a structure from its 32-bit fields, which are given by their offsets. */
function struct(bytes: number, fields: Record<number, number> = {}) {
  const result = Buffer.alloc(bytes)
  for (const [offset, value] of Object.entries(fields)) result.writeUInt32LE(value, Number(offset))
  return result
}

function attributesOf(id: number) {
  const [size, mode, links] = [drives.get(id)?.bytes ?? 0, id === ROOT_ID ? DIRECTORY_MODE : FILE_MODE, 1]
  return struct(BYTES.attr, { 0: id, 8: size, 60: mode, 64: links, 80: BLOCK_BYTES })
}

const rangeOf = (body: Buffer) => ({ offset: Number(body.readBigUInt64LE(8)), bytes: body.readUInt32LE(16) })

function read(id: number, body: Buffer) {
  const { offset, bytes } = rangeOf(body)
  if (id === CONTROL_ID) return controlAnswer.subarray(offset, offset + bytes)
  return drives.get(id)?.read(offset, bytes) ?? EIO
}

function write(id: number, body: Buffer) {
  const { offset, bytes } = rangeOf(body)
  const data = Buffer.from(body.subarray(BYTES.writeIn, BYTES.writeIn + bytes))
  const written = struct(BYTES.writeOut, { 0: bytes })
  if (id !== CONTROL_ID) return drives.has(id) ? (drives.get(id)!.write(offset, data) ?? written) : EIO
  const command = JSON.parse(data.toString())
  controlAnswer = Buffer.from(JSON.stringify(COMMANDS[command.name as keyof Commands](command) ?? null))
  return written
}

/** Returns the body of the reply, the number of an error, or undefined if no reply is due. */
function serve(opcode: number, id: number, body: Buffer) {
  switch (opcode) {
    case OPCODES.init: {
      const [flags, pagesMax] = [FUSE_BIG_WRITES | FUSE_MAX_PAGES, WRITE_BYTES_MAX / BLOCK_BYTES]
      return struct(BYTES.initOut, { 0: VERSION_MAJOR, 4: VERSION_MINOR, 12: flags, 20: WRITE_BYTES_MAX, 28: pagesMax })
    }
    case OPCODES.lookup: {
      const name = body.toString('utf8', 0, body.indexOf(0))
      const found = name === 'control' ? CONTROL_ID : Number(name)
      if (found !== CONTROL_ID && !drives.has(found)) return ENOENT
      return Buffer.concat([struct(BYTES.entryOut, { 0: found }), attributesOf(found)])
    }
    case OPCODES.getattr:
    case OPCODES.setattr:
      return Buffer.concat([struct(BYTES.attrOut), attributesOf(id)])
    case OPCODES.open:
      return struct(BYTES.openOut, { 8: FOPEN_DIRECT_IO })
    case OPCODES.read:
      return read(id, body)
    case OPCODES.write:
      return write(id, body)
    // A loop device turns a flush of its cache into an fsync of its file.
    case OPCODES.fsync:
      drives.get(id)?.flush()
      return EMPTY
    case OPCODES.statfs:
      return struct(BYTES.statfsOut)
    case OPCODES.release:
    case OPCODES.flush:
    case OPCODES.destroy:
      return EMPTY
    case OPCODES.forget:
    case OPCODES.batchForget:
    case OPCODES.interrupt:
      return undefined
    default:
      return ENOSYS
  }
}

function reply(request: Buffer, result: Buffer | number) {
  const isError = typeof result === 'number'
  const message = Buffer.concat([struct(BYTES.outHeader), isError ? EMPTY : result])
  message.writeUInt32LE(message.length, 0)
  message.writeInt32LE(isError ? -result : 0, 4)
  // A reply repeats the id of its request.
  request.copy(message, 8, 8, 16)
  writeSync(DEVICE_FD, message)
}

const request = Buffer.alloc(WRITE_BYTES_MAX + 2 * BLOCK_BYTES)
for (;;) {
  try {
    const length = readSync(DEVICE_FD, request, 0, request.length, null)
    const [opcode, id] = [request.readUInt32LE(4), request.readUInt32LE(16)]
    const result = serve(opcode, id, request.subarray(BYTES.inHeader, length))
    if (result !== undefined) reply(request, result)
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    // ENODEV follows the unmount, EPERM precedes the mount, and ENOENT means a withdrawn request.
    if (code === 'ENODEV' || code === 'ECONNABORTED') break
    if (code === 'EPERM') Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, MOUNT_POLL_MS)
    else if (code !== 'ENOENT' && code !== 'EINTR') throw error
  }
}
