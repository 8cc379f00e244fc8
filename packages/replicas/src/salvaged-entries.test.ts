import { Buffer } from 'node:buffer'
import { type Entry, EntryType, entryPayload, sealEntry, withHeaderRoom } from '@cordillera/raft-core'
import type { ReplicaState } from '@cordillera/storage'
import { expect, it } from 'vitest'
import { SalvagedEntries } from './salvaged-entries.js'

const REPLICA = { replicaId: 1, appliedIndex: 10, appliedTerm: 2, descriptor: { rangeId: 2 } } as ReplicaState
/** Entry 12 is lost. */
const INTACT = [11, 13, 14].map((index) =>
  sealEntry(2, index, EntryType.command, withHeaderRoom(Buffer.from(`write ${index}`))),
)

function salvage(log: readonly Entry[]): Entry[] {
  const salvaged = new SalvagedEntries(new Map([[REPLICA.replicaId, REPLICA]]))
  for (const entry of log) salvaged.add(REPLICA.replicaId, entry)
  return salvaged.take(REPLICA)
}

it('gives a new term to the entries that move, because a learner may have their indexes', () => {
  expect(salvage(INTACT).map(({ index, term }) => `${index}@${term}`)).toEqual(['11@2', '12@3', '13@3'])
})

it('keeps each write once if the log still has the entries from before an earlier repair', () => {
  const writes = salvage([...INTACT, ...salvage(INTACT)]).map((entry) => String(entryPayload(entry)))
  expect(writes).toEqual(['write 11', 'write 13', 'write 14'])
})
