import { describe, expect, it } from 'vitest'
import { entries, entry, openCopy, openFixture, readAll, terms } from './testing/log-fixture.js'

const brokenInvariant = (text: string) => ({ code: 'INTERNAL', message: expect.stringContaining(text) })

describe('a broken invariant', () => {
  it('refuses a wrong append as a whole, and leaves the log to the other groups', async () => {
    const fixture = await openFixture()
    const group = fixture.log.createGroup(1)
    const voted = { term: 2, vote: 7, commitIndex: 0 }
    const later = { term: 3, vote: 0, commitIndex: 0 }
    group.append(entries(1, 3, 1), voted)
    expect(() => group.append([], { ...voted, term: 1 })).toThrow('never goes back')
    expect(() => group.append([], { ...voted, vote: 8 })).toThrow('a vote stands')
    expect(() => group.append([], { ...voted, vote: 0 })).toThrow('a vote stands')
    expect(() => group.append([entry(2, 2), entry(3, 3), entry(5, 3)], later)).toThrow('contiguous')
    expect(() => group.append([entry(2, 2), entry(3, 3), entry(4, 3, 64 * 1024)], later)).toThrow('fits')
    fixture.log.createGroup(2).append(entries(1, 1, 1), undefined)
    fixture.log.createGroup(3)
    await fixture.clock.run(fixture.log.close())
    const reopened = await openCopy(fixture)
    expect(reopened.log.groups.get(1)!.hardState).toEqual(voted)
    expect(terms(await readAll(reopened, 1))).toBe('1@1 2@1 3@1')
    expect(terms(await readAll(reopened, 2))).toBe('1@1')
  })

  it('stops the log before a changed entry reaches the disk', async () => {
    const fixture = await openFixture()
    const { log, clock } = fixture
    const group = log.createGroup(1)
    group.append([entry(1, 1)], undefined)
    await clock.run(log.flush())
    const reused = entry(2, 1)
    group.append([reused], undefined)
    reused.bytes.set(entry(3, 1).bytes)
    const failure = brokenInvariant('has not changed')
    await expect(clock.run(log.flush())).rejects.toMatchObject(failure)
    expect(() => group.append([entry(3, 1)], undefined)).toThrow(expect.objectContaining(failure))
    await expect(clock.run(log.close())).rejects.toMatchObject(failure)
    const reopened = await openCopy(fixture)
    expect(reopened.log.groups.get(1)!.damaged).toBe(false)
    expect(terms(await readAll(reopened, 1))).toBe('1@1')
  })

  it('stops only the log when a timer started the write, and nobody waits for it', async () => {
    const { log, clock } = await openFixture()
    const group = log.createGroup(1)
    group.append([entry(1, 1)], undefined)
    await clock.run(log.flush())
    const reused = entry(2, 1)
    group.append([reused], undefined)
    reused.bytes.fill(0)
    await clock.drain(60)
    expect(log.failure).toMatchObject(brokenInvariant('has not changed'))
  })

  it('fails a close that finds a reference without a record', async () => {
    const { log, clock } = await openFixture()
    const group = log.createGroup(1)
    group.append([entry(1, 1)], undefined)
    await clock.run(log.flush())
    ;(log.groups as Map<number, unknown>).delete(group.replicaId)
    await expect(clock.run(log.close())).rejects.toMatchObject(brokenInvariant('counts its live records'))
  })
})
