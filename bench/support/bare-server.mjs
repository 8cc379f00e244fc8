import { createServer } from 'node:http'

/**
 * The baseline: an HTTP server that stores nothing. It echoes the body of a PUT or POST, and
 * answers other requests with the same 256 bytes.
 */
const HELLO = Buffer.alloc(256, 'hello ')

const server = createServer((request, response) => {
  if (request.method !== 'PUT' && request.method !== 'POST') return answer(response, HELLO)
  const chunks = []
  request.on('data', (chunk) => chunks.push(chunk))
  request.on('end', () => answer(response, chunks.length === 1 ? chunks[0] : Buffer.concat(chunks)))
})

function answer(response, body) {
  response.writeHead(200, { 'content-type': 'application/octet-stream', 'content-length': body.length })
  response.end(body)
}

server.keepAliveTimeout = 60_000
server.listen(0, '127.0.0.1', () =>
  process.send?.({ port: /** @type {import('node:net').AddressInfo} */ (server.address()).port }),
)
process.on('disconnect', () => process.exit(0))
