import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:http'
import https from 'node:https'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { loadCaDirectory, loadClientTls } from '@cordillera/runtime'
import { expect, onTestFinished, test, vi } from 'vitest'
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

test("a request trusts only the cluster's CA, although a preloaded package forces its agent", async () => {
  const root = mkdtempSync(join(tmpdir(), 'cordillera-agent-'))
  onTestFinished(() => rmSync(root, { recursive: true }))
  const { createCertificates } = await loadCaDirectory()
  for (const name of ['own', 'foreign']) await createCertificates(join(root, name), { days: 1 })
  const [key, cert] = ['tls.key', 'tls.crt'].map((name) => readFileSync(join(root, 'own/node', name)))
  const server = https.createServer({ key, cert }, (_, response) => response.end()).listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  // The agent trusts every server, as a machine trusts its company's proxy.
  const [agent, { request }] = [new https.Agent({ rejectUnauthorized: false }), https]
  const wrapper = vi.spyOn(https, 'request').mockImplementation((url, options) => request(url, { ...options, agent }))
  onTestFinished(() => wrapper.mockRestore())

  const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}/`
  const sendTrusting = async (name: string) => sendRequest(url, {}, await loadClientTls(join(root, name, 'client')))
  await expect(sendTrusting('foreign')).rejects.toMatchObject({ code: 'HANDSHAKE_REFUSED' })
  await expect(sendTrusting('own')).resolves.toMatchObject({ status: 200 })
})
