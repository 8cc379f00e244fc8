import { existsSync } from 'node:fs'
import { expect, it } from 'vitest'
import { importLevel } from './import-level.js'
import { destroy, repair } from './maintenance.js'
import { open } from './open.js'
import { restore } from './restore.js'

it('is private, creates no file, and keeps its data when it is opened again', async () => {
  const [db, other] = [open(':memory:'), open(':memory:')]
  await db.put('a', '1')
  const entry = await db.getEntry('a')
  expect(await other.get('a')).toBeUndefined()
  await Promise.all([db.close(), other.close()])
  await db.open()
  expect(await db.getEntry('a')).toEqual(entry)
  expect(await db.add('a')).toBe(2)
  await db.close()
  expect(existsSync(':memory:')).toBe(false)
})

it('refuses what needs a directory or a cluster', async () => {
  for (const options of [{ readOnly: true }, { acceptDamage: true }, { init: true }]) {
    expect(() => open(':memory:', options)).toThrow("cannot be combined with ':memory:'")
  }
  for (const call of [destroy, repair, (to: string) => restore('from', to), (to: string) => importLevel('from', to)]) {
    await expect(call(':memory:')).rejects.toMatchObject({ code: 'BAD_REQUEST' })
  }
})
