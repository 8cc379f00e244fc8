import { readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { sum } from './summary.ts'

/** The bytes that a process has written to files since it started. */
export function writtenBytes(pid: number) {
  return Number(/^write_bytes: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))![1])
}

/** The bytes of all read calls, even from the page cache or a socket. Mapped files do not count. */
export function requestedBytes(pid: number) {
  return Number(/^rchar: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))![1])
}

/** Unlike `maxRSS`, this does not start at the size of the parent process. */
export function peakResidentBytes(pid: number): number {
  return 1_024 * Number(/^VmHWM:\s+(\d+) kB/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))![1])
}

export function diskBytes(directory: string): number {
  let bytes = 0
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    const path = join(directory, entry.name)
    // A compaction may just have deleted the file.
    bytes += entry.isDirectory() ? diskBytes(path) : 512 * (statSync(path, { throwIfNoEntry: false })?.blocks ?? 0)
  }
  return bytes
}

/** The CPU time of a process's running threads. Unlike its total, it has no steps of 10 ms. */
export function threadsCpuMicros(pid: number): number {
  const nanosOf = (thread: string) => Number.parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8'), 10)
  return sum(readdirSync(`/proc/${pid}/task`).map(nanosOf)) / 1_000
}
