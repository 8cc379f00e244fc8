import { mkdtempSync, readdirSync, readlinkSync, realpathSync, rmSync, writeFileSync } from 'node:fs'
import { statfs } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ManualClock } from '@cordillera/base/testing'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { descriptorLimits } from '../platform/descriptor-limits.js'
import { DeferredFileReclaimer, HELD_FILES_MAX, hasSpaceAndDescriptors } from './deferred-file-reclaimer.js'

vi.mock('node:fs/promises', { spy: true })

let directory: string
let clock: ManualClock
let files: DeferredFileReclaimer
let isAffordable: boolean
let scans: number

beforeEach(({ skip }) => {
  directory = realpathSync(mkdtempSync(join(tmpdir(), 'cordillera-held-')))
  clock = new ManualClock()
  isAffordable = true
  scans = 0
  const canAfford = async (): Promise<boolean> => {
    scans++
    return isAffordable
  }
  files = new DeferredFileReclaimer({ directory, clock, canAfford, inPool: (call) => call() })
  skip(process.platform !== 'linux', 'only Linux names the open files of a process')
})

afterEach(async () => {
  await files.close()
  rmSync(directory, { recursive: true, force: true })
})

function create(...names: string[]): void {
  for (const name of names) writeFileSync(join(directory, name), '')
}

/** Linux appends " (deleted)" to a file that has lost its name. */
function openFiles(): string[] {
  const names: string[] = []
  for (const descriptor of readdirSync('/proc/self/fd')) {
    try {
      const path = readlinkSync(`/proc/self/fd/${descriptor}`)
      if (path.startsWith(`${directory}/`)) names.push(path.slice(directory.length + 1))
    } catch {
      // The descriptor was that of the listing itself.
    }
  }
  return names.sort()
}

async function scan(): Promise<void> {
  clock.step()
  await vi.waitFor(() => expect(clock.pendingTimers).toBe(1), { timeout: 30_000, interval: 5 })
}

it('holds tables and logs until LevelDB has deleted them', async () => {
  // Closing any descriptor of LOCK would release LevelDB's lock.
  create('000005.ldb', '000006.log', 'LOCK', 'LOG', 'MANIFEST-000002')
  files.expectCompactions()
  await scan()
  rmSync(join(directory, '000005.ldb'))
  expect(openFiles()).toEqual(['000005.ldb (deleted)', '000006.log'])
  await scan()
  expect(openFiles()).toEqual(['000006.log'])
})

it('holds only the newest files', async () => {
  const names = Array.from({ length: HELD_FILES_MAX + 5 }, (_, i) => `${999_980 + i}.ldb`)
  create(...names)
  files.expectCompactions()
  await scan()
  expect(openFiles()).toEqual(names.slice(5).sort())
})

it('lets go when space or descriptors run short, or the directory cannot be read', async () => {
  create('000005.ldb')
  files.expectCompactions()
  await scan()
  isAffordable = false
  await scan()
  expect(openFiles()).toEqual([])
  isAffordable = true
  await scan()
  expect(openFiles()).toEqual(['000005.ldb'])
  rmSync(directory, { recursive: true })
  await scan()
  expect(openFiles()).toEqual([])
})

it('lets go and stops scanning once LevelDB is quiet', async () => {
  create('000005.ldb')
  files.expectCompactions()
  await scan()
  clock.stall(60_000)
  clock.step()
  await vi.waitFor(() => expect(openFiles()).toEqual([]), { timeout: 30_000, interval: 5 })
  expect([scans, clock.pendingTimers]).toEqual([1, 0])
})

it('leaves nothing open if it is closed during a scan', async () => {
  create('000005.ldb', '000006.ldb')
  files.expectCompactions()
  clock.step()
  await files.close()
  expect([openFiles(), clock.pendingTimers]).toEqual([[], 0])
})

it('needs plenty of free space, and counts the descriptors that are already in use', async () => {
  const canAfford = async (freeGiB: number, freeDescriptors: number): Promise<boolean> => {
    vi.mocked(statfs).mockResolvedValueOnce({ blocks: 99, bavail: freeGiB, bsize: 2 ** 38, frsize: 2 ** 30 } as never)
    return hasSpaceAndDescriptors(directory, descriptorLimits(readdirSync('/dev/fd').length + freeDescriptors))
  }
  expect([await canAfford(9, 1_100), await canAfford(7, 1_100), await canAfford(9, 1_020)]).toEqual([
    true,
    false,
    false,
  ])
})
