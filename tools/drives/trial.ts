import { mkdtempSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { inspect } from 'node:util'
import { SeededRandom } from '@cordillera/base'
import { oneOf } from '@cordillera/simulator'
import { within } from '../soak/cluster.ts'
import { type Drive, FuseDriveController } from './drive.ts'
import type { JournalEvent } from './load.ts'

/** How much of a drive's cache survives a cut. A part of it is the hardest case. */
const KEPT_PERCENTS = [0, 50, 50, 90, 100]
const [SECTOR_BYTES, PAGE_BYTES] = [512, 4096]

export interface TrialOptions {
  count: number
  seed: number
  scratch: string
}

export interface Evidence {
  what: string
  drives: Drive[]
  events?: JournalEvent[]
  atMs?: number
}

/** The tools that a scenario works with. */
export class DriveFaultTrial {
  readonly count
  readonly scratch
  readonly random
  readonly bay
  /** The drives that are being examined, and their history. */
  #evidence: Evidence | undefined
  #tallies = new Map<string, Map<string, number>>()

  constructor({ count, seed, scratch }: TrialOptions) {
    this.count = count
    this.scratch = scratch
    this.random = new SeededRandom(seed)
    this.bay = new FuseDriveController(scratch)
  }

  pick<T>(items: readonly T[]) {
    return oneOf(this.random, items)
  }

  /** Cuts the power of a drive at `atMs`, and leaves it to chance how much of its cache survives. */
  cut(drive: Drive, atMs: number) {
    // Btrfs relies on a drive to write its superblock, which is one page, atomically.
    const pieceBytes = drive.system === 'btrfs' ? PAGE_BYTES : this.pick([SECTOR_BYTES, PAGE_BYTES])
    return drive.cut({ atMs, pieceBytes, keptPercent: this.pick(KEPT_PERCENTS), seed: this.random.u32() })
  }

  /** Mounts the drives, and passes their paths to `check`. If that fails, their images are saved. */
  async examine<T>(evidence: Evidence, check: (paths: string[]) => Promise<T>) {
    this.#evidence = evidence
    const result = await within(evidence.what, check(evidence.drives.map((drive) => drive.mount())))
    for (const drive of evidence.drives) drive.unmount()
    this.#evidence = undefined
    return result
  }

  /** Counts an item for the summary. */
  tally(heading: string, item: string) {
    const counts = this.#tallies.get(heading) ?? new Map<string, number>()
    this.#tallies.set(heading, counts.set(item, (counts.get(item) ?? 0) + 1))
  }

  printSummary() {
    for (const [heading, counts] of this.#tallies) {
      const total = [...counts.values()].reduce((sum, count) => sum + count)
      const items = [...counts].map(([item, count]) => `${item} ${count}`)
      console.log(`  ${heading}: ${total} (${items.sort().join(', ')})`)
    }
  }

  saveEvidence(error: unknown) {
    if (this.#evidence === undefined) return
    const { what, drives, events = [], atMs } = this.#evidence
    const directory = mkdtempSync(join(tmpdir(), 'cordillera-failed-cut-'))
    const lines = [`This failed: ${what}.`, `The images are in ${directory}. Mount copies, as a mount changes them:`]
    for (const [i, drive] of drives.entries()) {
      const path = join(directory, `drive-${i + 1}-${drive.system}`)
      drive.save(`${path}.img`)
      lines.push(`  cp ${path}.img ${path}.copy && mount --mkdir -o ${drive.mountOptions} ${path}.copy ${path}`)
    }
    if (atMs !== undefined) lines.push(`The power failed at ${atMs} ms. journal.jsonl has the calls and their times.`)
    writeFileSync(join(directory, 'journal.jsonl'), events.map((event) => `${JSON.stringify(event)}\n`).join(''))
    writeFileSync(join(directory, 'failure.txt'), `${inspect(error)}\n\n${lines.join('\n')}\n`)
    console.log(lines.join('\n'))
  }
}
