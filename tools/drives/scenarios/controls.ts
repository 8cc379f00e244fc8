import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { type FileSystem, run, SYSTEMS } from '../drive.ts'
import { nowMs } from '../recording-drive.ts'
import type { DriveFaultTrial } from '../trial.ts'

/**
 * Tests the instrument itself, with plain `classic-level`. A cut must lose puts without `sync`, and
 * keep those with it, except on a file system that never flushes the drive's cache.
 */

const PUTS_PER_CUT = 50
const VALUE = 'x'.repeat(300)
const WITHOUT_FLUSHES = 'ext4-nobarrier'

export default async function controls(trial: DriveFaultTrial) {
  for (const system of [...SYSTEMS, WITHOUT_FLUSHES] as const) {
    for (const sync of [false, true]) {
      const { lost, acknowledged } = await countLosses(trial, system, sync)
      console.log(`  ${system}, sync ${sync}: ${lost} of ${acknowledged} puts lost`)
      const mustLose = !sync || system === WITHOUT_FLUSHES
      if (lost > 0 !== mustLose) throw new Error(`That should have lost ${mustLose ? 'some' : 'no'} puts.`)
    }
  }
}

async function countLosses(trial: DriveFaultTrial, system: FileSystem, sync: boolean) {
  const drive = trial.bay.format(system)
  const db = new ClassicLevel(join(drive.mount(), 'data'))
  await db.open()
  run('sync', '--file-system', drive.path!)
  const keys: string[] = []
  const cuts: { atMs: number; expected: string[] }[] = []
  while (cuts.length < trial.count) {
    keys.push(`key-${keys.length}`)
    await db.put(keys.at(-1)!, VALUE, { sync })
    if (keys.length % PUTS_PER_CUT === 0) cuts.push({ atMs: nowMs(), expected: [...keys] })
  }
  await db.close()
  drive.unmount()

  let [lost, acknowledged] = [0, 0]
  for (const { atMs, expected } of cuts) {
    const after = drive.cut({ atMs })
    const reopened = new ClassicLevel(join(after.mount(), 'data'))
    lost += (await reopened.getMany(expected)).filter((value) => value !== VALUE).length
    acknowledged += expected.length
    await reopened.close()
    after.unmount()
    after.drop()
    trial.tally('power cuts', system)
  }
  drive.drop()
  return { lost, acknowledged }
}
