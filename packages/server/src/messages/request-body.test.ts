import { IncomingMessage } from 'node:http'
import { Socket } from 'node:net'
import { MemoryBudget } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { collectBody } from './request-body.js'

it('hands over a chunked body without the spare capacity of its buffer', async () => {
  const req = new IncomingMessage(new Socket())
  req.headers = { 'transfer-encoding': 'chunked' }
  const memory = new MemoryBudget(new ManualClock(), 1 << 24).pool('http').open(undefined)
  const collected = new Promise<Uint8Array>((resolve) => {
    collectBody(req, memory, { bytesMax: 1 << 20, code: 'VALUE_TOO_LARGE' }, 0, (_error, body) => resolve(body))
  })
  req.emit('data', Buffer.alloc(100_000))
  req.emit('data', Buffer.alloc(1))
  req.emit('end')
  const body = await collected
  expect([body.length, body.buffer.byteLength]).toEqual([100_001, 100_001])
})
