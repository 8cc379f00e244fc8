import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { busyMeter, containerCores } from './available-cores.js'

const V1 = '3:cpuset:/\n2:cpu,cpuacct:/pod/app\n0::/\n'

test.each<[string, string, Record<string, string>, number]>([
  ['no control groups', '', {}, Number.POSITIVE_INFINITY],
  ['v2 without a limit', '0::/\n', { 'cpu.max': 'max 100000\n' }, Number.POSITIVE_INFINITY],
  ['v2 inside a container', '0::/\n', { 'cpu.max': '50000 100000\n' }, 0.5],
  ['v2 with a lower limit further up', '0::/a/b\n', { 'a/cpu.max': '1 4\n', 'a/b/cpu.max': '8 4\n' }, 0.25],
  ['v1 without a limit', V1, { 'cpu/cpu.cfs_quota_us': '-1\n', 'cpu/cpu.cfs_period_us': '10\n' }, Infinity],
  ['v1', V1, { 'cpu/pod/app/cpu.cfs_quota_us': '3000\n', 'cpu/pod/app/cpu.cfs_period_us': '20000\n' }, 0.15],
])('reads the CPU limit: %s', (_, memberships, files, cores) => {
  const root = mkdtempSync(join(tmpdir(), 'cordillera-cores-'))
  onTestFinished(() => rmSync(root, { recursive: true }))
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    writeFileSync(join(root, path), text)
  }
  write('proc/self/cgroup', memberships)
  for (const [path, text] of Object.entries(files)) write(`sys/fs/cgroup/${path}`, text)
  expect(containerCores(root)).toBe(cores)
})

test('a process that uses up a new CPU limit is busy, although its event loop mostly waits', () => {
  let cores = Number.POSITIVE_INFINITY
  let seconds = 0
  const busyMs = busyMeter(
    () => cores,
    () => ({ upMs: seconds * 1_000, loopMs: seconds * 100, cpuMs: seconds * 250 }),
  )
  seconds = 1
  expect(busyMs()).toBe(100)
  cores = 0.25
  seconds = 11
  expect(busyMs()).toBe(10_100)
})
