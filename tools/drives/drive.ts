import { execFileSync } from 'node:child_process'
import { closeSync, mkdirSync, openSync, readSync, rmSync, truncateSync, writeFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import type { Commands } from './fuse-server.ts'
import { type Cut, type Fault, nowMs } from './recording-drive.ts'

/** Large enough for a node to stay clear of its reserve of 256 MiB. Unused blocks cost nothing. */
const DRIVE_BYTES = 768 << 20
/** `/dev/fuse`, which run.ts shares between this process and the server. */
const DEVICE_FD = 3
const ANSWER_CHUNK_BYTES = 1 << 16

/** ext4 would otherwise initialize its tables in the background, during the test. */
const EXT4 = { type: 'ext4', format: ['-b', '4096', '-m', '0', '-E', 'lazy_itable_init=0,lazy_journal_init=0'] }
const FILE_SYSTEMS = {
  ext4: { ...EXT4, options: 'defaults' },
  'ext4-writeback': { ...EXT4, options: 'data=writeback' },
  'ext4-nobarrier': { ...EXT4, options: 'barrier=0' },
  xfs: { type: 'xfs', format: [], options: 'nouuid' },
  btrfs: { type: 'btrfs', format: [], options: 'nodiscard' },
}
export type FileSystem = keyof typeof FILE_SYSTEMS
/** The file systems that honour a sync. */
export const SYSTEMS: FileSystem[] = ['ext4', 'xfs', 'btrfs', 'ext4-writeback']

export const run = (program: string, ...args: string[]) =>
  execFileSync(program, args, { encoding: 'utf8', stdio: 'pipe' })

/** Formats drives, and talks to fuse-server.ts, which holds their contents. */
export class FuseDriveController {
  readonly scratch: string
  readonly path
  #controlFd
  /** One freshly formatted drive for each file system, because copying is faster than `mkfs`. */
  #blanks = new Map<FileSystem, Drive>()

  constructor(scratch: string) {
    this.scratch = scratch
    this.path = join(scratch, 'drives')
    mkdirSync(this.path)
    const options = `fd=${DEVICE_FD},rootmode=40000,user_id=0,group_id=0`
    execFileSync('mount', ['-i', '-t', 'fuse', '-o', options, 'drives', this.path], {
      stdio: ['ignore', 'inherit', 'inherit', DEVICE_FD],
    })
    // If the server dies while this stays open, the kernel waits for its replies for ever.
    closeSync(DEVICE_FD)
    this.#controlFd = openSync(join(this.path, 'control'), 'r+')
  }

  /** Returns a new drive with an empty file system. */
  format(system: FileSystem): Drive {
    if (!this.#blanks.has(system)) {
      const { type, format } = FILE_SYSTEMS[system]
      const path = join(this.scratch, 'blank.img')
      writeFileSync(path, '')
      truncateSync(path, DRIVE_BYTES)
      run(`mkfs.${type}`, '-q', ...format, path)
      this.#blanks.set(system, new Drive(this, this.call('load', { path }), system))
      rmSync(path)
    }
    return this.#blanks.get(system)!.cut()
  }

  call<Name extends keyof Commands>(name: Name, fields: Parameters<Commands[Name]>[0]): ReturnType<Commands[Name]> {
    writeSync(this.#controlFd, JSON.stringify({ name, ...fields }), 0)
    const chunks = []
    for (let offset = 0; ; offset += ANSWER_CHUNK_BYTES) {
      const chunk = Buffer.allocUnsafe(ANSWER_CHUNK_BYTES)
      const bytes = readSync(this.#controlFd, chunk, 0, chunk.length, offset)
      chunks.push(chunk.subarray(0, bytes))
      if (bytes < chunk.length) return JSON.parse(Buffer.concat(chunks).toString())
    }
  }
}

/** A real file system on a loop device, whose file is a recording drive. */
export class Drive {
  readonly system: FileSystem
  #bay
  #id
  /** Where the drive is mounted. */
  path: string | undefined

  constructor(bay: FuseDriveController, id: number, system: FileSystem) {
    this.system = system
    this.#bay = bay
    this.#id = id
  }

  get mountOptions() {
    return `loop,${FILE_SYSTEMS[this.system].options}`
  }

  /** How many requests the latest fault has failed. */
  get strikes() {
    return this.#bay.call('strikes', { id: this.#id })
  }

  mount() {
    const path = join(this.#bay.scratch, `mount-${this.#id}`)
    mkdirSync(path, { recursive: true })
    const { type } = FILE_SYSTEMS[this.system]
    run('mount', '-t', type, '-o', this.mountOptions, join(this.#bay.path, `${this.#id}`), path)
    this.path = path
    return path
  }

  /** Throws if a file is still open, because the file system would then keep its cache. */
  unmount() {
    run('umount', this.path!)
    this.path = undefined
  }

  /** Frees the drive, even if a failed test has left files open. */
  drop() {
    if (this.path !== undefined) run('umount', '--lazy', this.path)
    this.path = undefined
    this.#bay.call('drop', { id: this.#id })
  }

  flushes(fromMs: number, toMs: number) {
    return this.#bay.call('flushes', { id: this.#id }).filter(({ atMs }) => atMs >= fromMs && atMs <= toMs)
  }

  /** Returns a copy as a power cut leaves it. */
  cut(cut: Cut = { atMs: nowMs() }): Drive {
    return new Drive(this.#bay, this.#bay.call('cut', { id: this.#id, cut }), this.system)
  }

  fail(fault: Fault) {
    this.#bay.call('setFault', { id: this.#id, fault })
  }

  heal() {
    this.#bay.call('setFault', { id: this.#id })
  }

  /** Writes a sparse image of the drive as it was before its first mount. */
  save(path: string) {
    this.#bay.call('save', { id: this.#id, path })
  }
}
