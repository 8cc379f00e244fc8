import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { sendRequest } from './send-request.js'

test.for([
  { request: {}, code: 'UNAVAILABLE' },
  { request: { method: 'GET' }, code: 'UNAVAILABLE' },
  { request: { method: 'POST' }, code: 'OUTCOME_UNKNOWN' },
])('the request $request fails with $code if its answer is lost', async ({ request, code }) => {
  const server = createServer(({ socket }) => socket.destroy()).listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  await expect(sendRequest(`http://127.0.0.1:${port}/`, request)).rejects.toMatchObject({ code })
})
