import { crc32 } from 'node:zlib'
import { CordilleraError, SeededRandom } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { MemoryDisk } from '@cordillera/storage'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { bootstrapDocument } from './bootstrap-document.js'
import { decodeIdentity, encodeIdentity, readIdentity, type StoredIdentity, writeIdentity } from './identity.js'

const node = { nodeId: 1, peerAddress: 'a:1', httpAddress: '', locality: '' }

/** Adds a valid header to any text. */
function sealed(text: string, format = 1): Uint8Array {
  return new TextEncoder().encode(`cordillera-identity ${format} ${crc32(text)}\n${text}\n`)
}

const mark = { protocol: 1, release: '0.1.0' }
const joining: StoredIdentity = { phase: 'joining', incarnation: 1, mark, token: 'a'.repeat(32) }
const bootstrapping: StoredIdentity = {
  phase: 'founding',
  incarnation: 2,
  mark,
  clusterId: 'c'.repeat(32),
  nodes: 3,
  ranges: 16,
  evidence: 'none',
  places: [],
}

describe('the identity of a directory', () => {
  it('reads back as it was written, and is absent from an empty directory', async () => {
    const clock = new ManualClock()
    const disk = new MemoryDisk({ clock })
    expect(await clock.run(readIdentity(disk))).toBeUndefined()
    await clock.run(writeIdentity(disk, joining))
    expect(await clock.run(readIdentity(disk))).toEqual(joining)
    await clock.run(writeIdentity(disk, bootstrapping))
    expect(await clock.run(readIdentity(disk))).toEqual(bootstrapping)
  })

  it('is replaced atomically and durably', async () => {
    const outcomes = new Set<string>()
    for (let seed = 1; seed <= 40; seed++) {
      for (let turns = 0; turns < 12; turns++) {
        const clock = new ManualClock()
        const disk = new MemoryDisk({ clock })
        await clock.run(writeIdentity(disk, joining))
        let isWritten = false
        writeIdentity(disk, bootstrapping).then(
          () => {
            isWritten = true
          },
          () => {},
        )
        await clock.drain(turns)
        const wasWritten = isWritten
        clock.clear()
        disk.crash({ keep: new SeededRandom(seed) })
        const found = await clock.run(readIdentity(disk))
        expect([joining, bootstrapping]).toContainEqual(found)
        if (wasWritten) expect(found).toEqual(bootstrapping)
        outcomes.add(`${found?.phase} ${wasWritten}`)
      }
    }
    expect([...outcomes].sort()).toEqual(['founding false', 'founding true', 'joining false'])
  })

  it('is rejected if any byte is corrupted', async () => {
    const bytes = encodeIdentity(bootstrapping)
    await fc.assert(
      fc.property(fc.nat(bytes.length - 1), fc.integer({ min: 1, max: 255 }), (at, flip) => {
        const damaged = Uint8Array.from(bytes)
        damaged[at]! ^= flip
        try {
          expect(decodeIdentity(damaged)).toEqual(bootstrapping)
        } catch (error) {
          expect(error).toBeInstanceOf(CordilleraError)
          expect((error as CordilleraError).code).toBe('DIRECTORY_INVALID')
        }
      }),
    )
    expect(() => decodeIdentity(new TextEncoder().encode('{}'))).toThrow('not an identity file')
    expect(() => decodeIdentity(new Uint8Array(0))).toThrow('not an identity file')
  })

  it('is rejected if its checksum matches but its contents are invalid', () => {
    const document = bootstrapDocument('c'.repeat(32), [node], 2)
    const member = { phase: 'founded', incarnation: 1, mark, nodeId: 1, document, places: [], replicasCreated: true }
    const decode = (text: string) => decodeIdentity(sealed(text))
    expect(decode(JSON.stringify(member))).toEqual(member)
    const joined = { ...member, nodeId: 2 }
    expect(decode(JSON.stringify(joined))).toEqual(joined)
    const wrong = [
      '',
      '{',
      'null',
      '[]',
      '{}',
      JSON.stringify({ ...joining, phase: 'leaving' }),
      JSON.stringify({ ...joining, incarnation: 0 }),
      JSON.stringify({ ...joining, token: 'short' }),
      JSON.stringify({ ...joining, mark: undefined }),
      JSON.stringify({ ...bootstrapping, places: [{ token: 'a'.repeat(32) }] }),
      JSON.stringify({ ...bootstrapping, nodes: '3' }),
      JSON.stringify({ ...member, nodeId: 2, replicasCreated: false }),
      JSON.stringify({ ...member, nodeId: 0 }),
      JSON.stringify({ ...member, replicasCreated: undefined }),
      JSON.stringify({ ...member, document: { ...document, descriptors: document.descriptors.slice(1) } }),
    ]
    for (const text of wrong) expect(() => decode(text), text).toThrow('its contents are invalid')
    expect(() => decodeIdentity(sealed('{}', 2))).toThrow('format 2 is not known')
  })
})
