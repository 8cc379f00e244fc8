import { Agent, request } from 'node:http'

/** Sends requests to each of `urls` in turn. `send` resolves to the body, or rejects on failure. */
export function httpSender(urls: readonly string[]) {
  const agent = new Agent({ keepAlive: true })
  const bases = urls.map((url) => new URL(url))
  let next = 0
  const send = (method: string, path: string, body?: string | Uint8Array) => {
    const { hostname, port } = bases[next++ % bases.length]!
    return new Promise<Buffer>((resolve, reject) => {
      const sent = request({ hostname, port, path, method, agent }, (answer) => {
        const chunks: Buffer[] = []
        answer.on('data', (chunk) => chunks.push(chunk))
        answer.on('error', reject)
        answer.on('end', () => {
          if (answer.statusCode! < 300) resolve(Buffer.concat(chunks))
          else reject(new Error(`${method} ${path}: ${answer.statusCode} ${Buffer.concat(chunks)}`))
        })
      })
      sent.on('error', reject)
      sent.end(body)
    })
  }
  return { send }
}
