import { type LogFields, silentLogger } from '@cordillera/base'
import { expect, test } from 'vitest'
import { EngineWriteQueue } from './engine-write-queue.js'

test('a failed write rejects all later tasks and is logged once', async () => {
  const logged: [string, LogFields | undefined][] = []
  const writer = new EngineWriteQueue({ ...silentLogger, error: (event, fields) => logged.push([event, fields]) })
  const batch = { put() {}, delete() {}, write: () => Promise.reject(new Error('EIO: no more')) }
  const failed = expect.objectContaining({ code: 'DISK_FAILED', cause: new Error('EIO: no more') })
  const first = writer.enqueue(() => writer.write(batch))
  const second = writer.enqueue(() => writer.write(batch))
  await expect(first).rejects.toEqual(failed)
  await expect(second).rejects.toEqual(failed)
  await expect(writer.enqueue(() => Promise.resolve())).rejects.toEqual(failed)
  expect(JSON.stringify(logged)).toBe('[["state-write-failed",{"cause":"Error: EIO: no more"}]]')
})
