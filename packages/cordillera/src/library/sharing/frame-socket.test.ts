import type { Socket } from 'node:net'
import { Writable } from 'node:stream'
import { frameBuffers } from '@cordillera/base'
import { expect, it } from 'vitest'
import { FrameSocket } from './frame-socket.js'

it('lets the memory of a frame be used again once it is written, and no sooner', async () => {
  let endWrite!: () => void
  const stream = new Writable({
    writev(_chunks, done) {
      endWrite = done
    },
  })
  const frames = new FrameSocket(Object.assign(stream, { unref: () => stream }) as unknown as Socket)
  const frame = frameBuffers.allocate(300_000)
  const isReused = (): boolean => frameBuffers.allocate(frame.length).buffer === frame.buffer
  const wasReused = new Promise((resolve) => frames.send(frame, () => resolve(isReused())))
  expect(isReused()).toBe(false)
  endWrite()
  expect(await wasReused).toBe(true)
})
