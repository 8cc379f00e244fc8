import { mkdirSync, writeFileSync } from 'node:fs'
import { totalmem } from 'node:os'
import { dirname, join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { containerCores } from './control-groups.js'
import { MemoryMeter } from './memory-use.js'
import { availableBytes } from './process-memory.js'

type Case = [name: string, memberships: string, files: Record<string, string>, expected: number]

const V1 = '4:memory:/pod/app\n3:cpuset:/\n2:cpu,cpuacct:/pod/app\n0::/\n'
const V1_UNLIMITED = '9223372036854771712'

function imitatedRoot(memberships: string, files: Record<string, string>): string {
  const root = scratchPath()
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    writeFileSync(join(root, path), text)
  }
  write('proc/self/cgroup', memberships)
  for (const path of Object.keys(files)) write(`sys/fs/cgroup/${dirname(path)}/memory.stat`, 'anon 0\n')
  for (const [path, text] of Object.entries(files)) write(`sys/fs/cgroup/${path}`, `${text}\n`)
  return root
}

test.each<Case>([
  ['no control groups', '', {}, Infinity],
  ['v2 without a limit', '0::/\n', { 'cpu.max': 'max 100000' }, Infinity],
  ['v2 inside a container', '0::/\n', { 'cpu.max': '50000 100000' }, 0.5],
  ['v2 with a lower limit further up', '0::/a/b\n', { 'a/cpu.max': '1 4', 'a/b/cpu.max': '8 4' }, 0.25],
  ['v1 without a limit', V1, { 'cpu/cpu.cfs_quota_us': '-1', 'cpu/cpu.cfs_period_us': '10' }, Infinity],
  ['v1', V1, { 'cpu/pod/app/cpu.cfs_quota_us': '3000', 'cpu/pod/app/cpu.cfs_period_us': '20000' }, 0.15],
])('reads the CPU limit: %s', (_, memberships, files, cores) => {
  expect(containerCores(imitatedRoot(memberships, files))).toBe(cores)
})

test.each<Case>([
  ['v2 without a limit', '0::/a\n', { 'a/memory.max': 'max', 'a/memory.high': 'max' }, totalmem()],
  ['v2 inside a container', '0::/\n', { 'memory.max': '500' }, 500],
  ['v2 with a limit on the parent', '0::/a/b\n', { 'a/memory.max': '500', 'a/b/memory.max': 'max' }, 500],
  ['v2 with a lower limit of its own', '0::/a/b\n', { 'a/memory.max': '500', 'a/b/memory.max': '400' }, 400],
  ['v2 that throttles before it kills', '0::/a\n', { 'a/memory.max': '500', 'a/memory.high': '300' }, 300],
  ['v2 with a reservation', '0::/a\n', { 'a/memory.max': '500', 'a/memory.low': '100' }, 500],
  ['v1 without a limit', V1, { 'memory/pod/app/memory.limit_in_bytes': V1_UNLIMITED }, totalmem()],
  [
    'v1 with a reservation',
    V1,
    { 'memory/pod/app/memory.limit_in_bytes': '500', 'memory/pod/app/memory.soft_limit_in_bytes': '100' },
    500,
  ],
  [
    'v1 with a limit on a parent that the container cannot see',
    V1,
    { 'memory/memory.limit_in_bytes': V1_UNLIMITED, 'memory/memory.stat': 'hierarchical_memory_limit 500' },
    500,
  ],
])('plans with the memory limit that it also reports: %s', (_, memberships, files, bytes) => {
  const root = imitatedRoot(memberships, files)
  expect([availableBytes(root), new MemoryMeter(root).use().limitBytes]).toEqual([bytes, bytes])
})

test('a process that may not read its control groups takes the limit that Node.js has found', () => {
  const limit = vi.spyOn(process, 'constrainedMemory').mockReturnValue(500)
  onTestFinished(() => limit.mockRestore())
  expect(availableBytes(scratchPath())).toBe(500)
})
