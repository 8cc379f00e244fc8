import { expect, it } from 'vitest'
import { loadLazily } from './load-lazily.js'

const failing = (error: Error) => loadLazily(() => Promise.reject(error))

it.each([
  Object.assign(new Error("Cannot find module './jobs-0a1b.cjs'\nRequire stack:"), { code: 'MODULE_NOT_FOUND' }),
  new SyntaxError('Unexpected end of input'),
])('a file that is gone or half written asks for a restart: %s', async (cause) => {
  const message = expect.stringMatching(/^[^\n]*restart this process[^\n]*$/)
  await expect(failing(cause)).rejects.toMatchObject({ code: 'RESTART_NEEDED', message, cause })
})

it('the limit of open files does not ask for a restart', async () => {
  const cause = Object.assign(new Error('too many open files'), { code: 'EMFILE' })
  await expect(failing(cause)).rejects.toMatchObject({ code: 'TOO_MANY_OPEN_FILES', cause })
})
