import { Buffer } from 'node:buffer'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, it } from 'vitest'
import { AllowedHosts } from '../access/cross-site.js'
import { type PlainRequest, readPlainRequest as readFor } from './plain-request.js'

const hosts = new AllowedHosts()
const readPlainRequest = (chunk: Buffer, known: PlainRequest | undefined, at = 0) =>
  readFor(chunk, at, known, hosts) as PlainRequest | undefined

const whole = (line: string, headers: readonly string[], body = '') =>
  Buffer.from(`${[line, ...headers].join('\r\n')}\r\n\r\n${body}`, 'latin1')
const PUT = ['Host: x', 'Connection: keep-alive', 'Content-Length: 5']

it('accepts a complete GET or PUT with harmless headers', () => {
  const put = whole('PUT /v1/kv/a/%2F//b HTTP/1.1', PUT, 'value')
  const request = readPlainRequest(put, undefined)
  expect(request).toMatchObject({ method: 'PUT', key: 'default\0a////b', end: put.length })
  expect(put.subarray(request!.bodyAt).toString()).toBe('value')
  const get = whole('GET /v1/kv/a HTTP/1.1', ['Host: x', 'Accept: */*', 'user-agent: (one) of/1.0 '])
  expect(readPlainRequest(get, request)).toMatchObject({ method: 'GET', key: 'default\0a', bodyAt: get.length })
})

it.each([{}, { method: 'PUT', body: 'value' }])('accepts the headers of fetch: %o', async (options) => {
  const headers = await new Promise<readonly string[]>((resolve) => {
    const server = createServer((req, res) => {
      resolve(req.rawHeaders)
      res.end()
      server.close()
    }).listen(0, '127.0.0.1', () => fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}/`, options))
  })
  const lines = headers.flatMap((name, i) => (i % 2 === 0 ? [`${name}: ${headers[i + 1]}`] : []))
  const { method = 'GET', body } = options
  expect(readPlainRequest(whole(`${method} /v1/kv/a HTTP/1.1`, lines, body), undefined)).toMatchObject({ method })
})

it('accepts a query, and the headers of proxies and tracers', () => {
  const headers = ['Host: x', 'X-Forwarded-For: 10.0.0.1', 'X-B3-Sampled: 1', 'traceparent: 00-1-2-01', 'tracestate:']
  const request = readPlainRequest(whole('DELETE /v1/kv/61?keyspace=k&encoding=hex HTTP/1.1', headers), undefined)
  expect(request).toMatchObject({ method: 'DELETE', key: 'k\0a' })
})

it('does not reuse the length of a request with other headers', () => {
  const first = readPlainRequest(whole('PUT /v1/kv/a HTTP/1.1', PUT, 'value'), undefined)
  const other = whole('PUT /v1/kv/a HTTP/1.1', ['Host: x', 'Content-Length: 2'], 'no')
  expect(readPlainRequest(other, first)).toMatchObject({ end: other.length })
  expect(readPlainRequest(whole('PUT /v1/kv/b HTTP/1.1', PUT, 'other'), first)).toMatchObject({ key: 'default\0b' })
  expect(readPlainRequest(whole('GET /v1/kv/b HTTP/1.1', PUT, 'other'), first)).toBeUndefined()
})

it.each([
  ['another method', 'POST /v1/kv/a HTTP/1.1', ['Host: x']],
  ['another path', 'GET /v1/kvs/a HTTP/1.1', ['Host: x']],
  ['no key', 'GET /v1/kv/ HTTP/1.1', ['Host: x']],
  ['an option of another method', 'GET /v1/kv/a?ttlMs=5 HTTP/1.1', ['Host: x']],
  ['a lock', 'GET /v1/kv/a?while=5 HTTP/1.1', ['Host: x']],
  ['a badly encoded key', 'GET /v1/kv/a?encoding=hex HTTP/1.1', ['Host: x']],
  ['a fragment', 'GET /v1/kv/a#b HTTP/1.1', ['Host: x']],
  ['a space in the target', 'GET /v1/kv/a b HTTP/1.1', ['Host: x']],
  ['bytes that are not ASCII', 'GET /v1/kv/\xe9 HTTP/1.1', ['Host: x']],
  ['another version', 'GET /v1/kv/a HTTP/1.0', ['Host: x']],
  ['no host', 'GET /v1/kv/a HTTP/1.1', ['Accept: */*']],
  ['two hosts', 'GET /v1/kv/a HTTP/1.1', ['Host: x', 'Host: y']],
  ['an empty host', 'GET /v1/kv/a HTTP/1.1', ['Host:']],
  ["another site's host", 'GET /v1/kv/a HTTP/1.1', ['Host: evil.example']],
  ['a condition', 'GET /v1/kv/a HTTP/1.1', ['Host: x', 'If-None-Match: "1"']],
  ['too many headers', 'GET /v1/kv/a HTTP/1.1', ['Host: x', ...Array(1_001).fill('a:')]],
  ['a connection that ends', 'GET /v1/kv/a HTTP/1.1', ['Host: x', 'Connection: close']],
  ['an expectation', 'PUT /v1/kv/a HTTP/1.1', ['Host: x', 'Content-Length: 0', 'Expect: 100-continue']],
  ['a folded line', 'GET /v1/kv/a HTTP/1.1', ['Host: x', ' y']],
  ['a space before a colon', 'GET /v1/kv/a HTTP/1.1', ['Host : x']],
  ['a bare line end', 'GET /v1/kv/a HTTP/1.1', ['Host: x\nAccept: y']],
  ['a GET with a body', 'GET /v1/kv/a HTTP/1.1', ['Host: x', 'Content-Length: 1']],
  ['a PUT without a length', 'PUT /v1/kv/a HTTP/1.1', ['Host: x']],
  ['two lengths', 'PUT /v1/kv/a HTTP/1.1', ['Host: x', 'Content-Length: 0', 'Content-Length: 0']],
  ['a length with a sign', 'PUT /v1/kv/a HTTP/1.1', ['Host: x', 'Content-Length: +0']],
  ['chunks', 'PUT /v1/kv/a HTTP/1.1', ['Host: x', 'Transfer-Encoding: chunked']],
])('declines a request with %s', (_, line, headers) => {
  expect(readPlainRequest(whole(line, headers), undefined)).toBeUndefined()
})

it('finds the end of a request', () => {
  const put = whole('PUT /v1/kv/a HTTP/1.1', PUT, 'value')
  const known = readPlainRequest(put, undefined)
  for (let length = 0; length < put.length; length++) {
    expect(readPlainRequest(put.subarray(0, length), known)).toBe('incomplete')
  }
  expect(readPlainRequest(Buffer.concat([put, put, put]), known, put.length)).toMatchObject({ end: 2 * put.length })
})
