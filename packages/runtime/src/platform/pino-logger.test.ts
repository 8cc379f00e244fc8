import { readFile } from 'node:fs/promises'
import { CordilleraError } from '@cordillera/base'
import { expect, it } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { createPinoLogger } from './pino-logger.js'

it('writes a line of JSON per event at or above its level, with the event and the error', async () => {
  const path = scratchPath('log')
  const logger = await createPinoLogger('info', path)
  logger.debug('unseen')
  logger.info('node-started', { nodeId: 3 })
  logger.error('store-failed', { error: new CordilleraError('DISK_FAILED', { detail: 'EIO' }) })
  const lines = (await readFile(path, 'utf8'))
    .trimEnd()
    .split('\n')
    .map((line) => JSON.parse(line))
  expect(lines).toHaveLength(2)
  expect(lines[0]).toMatchObject({ level: 'info', pid: process.pid, event: 'node-started', nodeId: 3 })
  expect(Date.parse(lines[0].time)).toBeGreaterThan(0)
  expect(lines[1]).toMatchObject({
    level: 'error',
    event: 'store-failed',
    error: { code: 'DISK_FAILED', message: 'EIO' },
  })
})

it('escapes the control characters that JSON allows', async () => {
  const path = scratchPath('log')
  const logger = await createPinoLogger('info', path)
  logger.info('refused', { name: '\x9b2J\x7f\u202e' })
  expect(await readFile(path, 'utf8')).toContain('"name":"\\u009b2J\\u007f\\u202e"')
})
