import { readdirSync } from 'node:fs'
import { getHeapStatistics } from 'node:v8'
import { readOpenFilesMax } from './descriptor-limits.js'
import { wallMs } from './host-timers.js'

/**
 * Renders the metrics of this process, under the names that Prometheus clients use. A metric that
 * the system cannot supply is left out. `prom-client` would add 3 MB to an install for these.
 */
export function processMetrics(): string {
  const heap = getHeapStatistics()
  const metrics = {
    process_cpu_seconds_total: ['User and system CPU time, in seconds', cpuSeconds()],
    process_start_time_seconds: ['Start of the process, in seconds since 1970', START_SECONDS],
    process_resident_memory_bytes: ['Resident memory, in bytes', residentBytes()],
    process_open_fds: ['Open file descriptors', orNaN(() => readdirSync('/proc/self/fd').length - 1)],
    process_max_fds: ['Limit of open file descriptors', orNaN(readOpenFilesMax)],
    nodejs_heap_size_total_bytes: ['Size of the JavaScript heap, in bytes', heap.total_heap_size],
    nodejs_heap_size_used_bytes: ['Used part of the JavaScript heap, in bytes', heap.used_heap_size],
    nodejs_external_memory_bytes: ['Memory of buffers outside the heap, in bytes', heap.external_memory],
  } as const
  let text = ''
  for (const [name, [help, value]] of Object.entries(metrics)) {
    const type = name.endsWith('_total') ? 'counter' : 'gauge'
    if (Number.isFinite(value)) text += `# HELP ${name} ${help}\n# TYPE ${name} ${type}\n${name} ${value}\n`
  }
  return text
}

const START_SECONDS = Math.round(wallMs() / 1000 - process.uptime())

export function cpuSeconds(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1e6
}

/** On Linux this opens a file, which fails while the process is out of file descriptors. */
export function residentBytes(): number {
  return orNaN(() => process.memoryUsage.rss())
}

function orNaN(read: () => number | undefined): number {
  try {
    return read() ?? Number.NaN
  } catch {
    return Number.NaN
  }
}
