import { Buffer } from 'node:buffer'
import { Protocol } from '@cordillera/base'
import type { Entry } from '@cordillera/raft-core'
import { RangeMetadata, WriteBlockBuilder } from '@cordillera/ranges'
import type { ReplicaState } from '@cordillera/storage'
import { expect, it } from 'vitest'
import { sealWrite } from './recovery-log.js'
import { SalvagedEntries } from './salvaged-entries.js'

const REPLICA = {
  replicaId: 1,
  appliedIndex: 10,
  appliedTerm: 2,
  descriptor: { rangeId: 2, replicas: [{ replicaId: 1, nodeId: 1, type: 'voter' }] },
  metadata: new RangeMetadata(),
} as unknown as ReplicaState

/** Takes the readable entries, each as `index@term`, in the order in which they were written. */
function salvage(readable: string): { kept: string; dropped: number } {
  const salvaged = new SalvagedEntries(new Map([[REPLICA.replicaId, REPLICA]]))
  for (const name of readable.split(' ')) salvaged.add(REPLICA.replicaId, entryOf(name))
  const { entries, dropped } = salvaged.logs()[0]!
  return { kept: entries.map(({ index, term }) => `${index}@${term}`).join(' '), dropped }
}

function entryOf(name: string): Entry {
  const [index, term] = name.split('@').map(Number)
  const block = new WriteBlockBuilder(1).put(0, 'key', Buffer.from(name)).take()
  return sealWrite(term!, index!, { timestamp: index!, block }, Protocol.first)
}

it('stops at the first missing entry, and counts those after it', () => {
  expect(salvage('11@2 13@2 14@2')).toEqual({ kept: '11@2', dropped: 2 })
})

it('loses nothing if the missing entry is already applied', () => {
  expect(salvage('8@2 10@2 11@2 12@2')).toEqual({ kept: '11@2 12@2', dropped: 0 })
})

it('does not bring back an entry that an earlier repair has dropped', () => {
  expect(salvage('11@2 13@2 14@2 11@2 12@4')).toEqual({ kept: '11@2 12@4', dropped: 0 })
})
