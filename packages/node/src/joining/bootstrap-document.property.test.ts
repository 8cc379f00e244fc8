import * as fc from 'fast-check'
import * as v from 'valibot'
import { describe, expect, it } from 'vitest'
import { type BootstrapDocument, bootstrapDocument, bootstrapDocumentSchema } from './bootstrap-document.js'

const nodesOf = (count: number) =>
  Array.from({ length: count }, (_, i) => ({ nodeId: i + 1, peerAddress: `n${i}:1`, httpAddress: '', locality: '' }))
const documents = fc
  .tuple(fc.integer({ min: 1, max: 7 }), fc.integer({ min: 1, max: 40 }))
  .map(([nodes, ranges]) => bootstrapDocument('0'.repeat(32), nodesOf(nodes), ranges))

/** A mutable document, as parsed from JSON. */
type Loose = { clusterId: unknown; nodes: Record<string, unknown>[]; descriptors: Record<string, unknown>[] }

function copyOf(document: BootstrapDocument): Loose {
  return JSON.parse(JSON.stringify(document)) as Loose
}

const corruptions: Record<string, (document: Loose) => void> = {
  'a malformed cluster id': (document) => {
    document.clusterId = 'cluster'
  },
  'no node': (document) => {
    document.nodes = []
  },
  'a duplicate node': (document) => {
    document.nodes.push(document.nodes[0]!)
  },
  'a node without an address': (document) => {
    delete document.nodes[0]!.peerAddress
  },
  'a range missing at the start': (document) => {
    document.descriptors.shift()
  },
  'a range missing at the end': (document) => {
    document.descriptors.pop()
  },
  'a duplicate range': (document) => {
    document.descriptors.splice(1, 0, document.descriptors[1]!)
  },
  'a gap': (document) => {
    document.descriptors[1]!.start = '\x02'
  },
  'no end of the system range': (document) => {
    document.descriptors = [{ ...document.descriptors[0]!, end: null }]
  },
  'a key that is not a byte string': (document) => {
    const [, second, third] = document.descriptors
    second!.end = 'd\u1234'
    if (third !== undefined) third.start = second!.end
  },
  'a later epoch': (document) => {
    document.descriptors[0]!.epoch = { version: 2, confVersion: 1 }
  },
  'no replica': (document) => {
    document.descriptors[0]!.replicas = []
  },
  'a replica on an unlisted node': (document) => {
    document.descriptors[0]!.replicas = [{ replicaId: 999, nodeId: 99, type: 'voter' }]
  },
  'a duplicate replica id': (document) => {
    document.descriptors[1]!.replicas = document.descriptors[0]!.replicas
  },
  'two replicas on one node': (document) => {
    const [first] = document.descriptors[0]!.replicas as { replicaId: number }[]
    document.descriptors[0]!.replicas = [first, { ...first, replicaId: 999 }]
  },
  'a learner': (document) => {
    const [first] = document.descriptors[0]!.replicas as object[]
    document.descriptors[0]!.replicas = [{ ...first, type: 'learner' }]
  },
}

describe('a bootstrap document', () => {
  it('survives a JSON round trip with any number of nodes and ranges', async () => {
    await fc.assert(fc.property(documents, (document) => v.is(bootstrapDocumentSchema, copyOf(document))))
  })

  it.each(Object.entries(corruptions))('is invalid with %s', async (_what, change) => {
    await fc.assert(
      fc.property(documents, (document) => {
        const corrupted = copyOf(document)
        change(corrupted)
        expect(v.is(bootstrapDocumentSchema, corrupted)).toBe(false)
      }),
      { numRuns: 20 },
    )
  })

  it('cannot be arbitrary JSON', async () => {
    await fc.assert(fc.property(fc.jsonValue(), (value) => !v.is(bootstrapDocumentSchema, value)))
  })
})
