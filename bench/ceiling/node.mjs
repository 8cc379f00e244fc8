import net from 'node:net'
import { join } from 'node:path'
import { Link } from './link.mjs'
import { SyncedLog } from './synced-log.mjs'

/**
 * One of three processes that do the least possible work for a replicated PUT. Each has a synced
 * log and a `Map`. A PUT is forwarded to the key's fixed leader, and acknowledged once two logs
 * have it. There are no elections, ranges, versions or limits, and there is no recovery.
 *
 * Each request must arrive in one chunk, which is how the load generator sends it.
 */
const NODES = 3
const MAJORITY = 2
const [id, directory] = [Number(process.argv[2]), process.argv[3]]
const PATH = '/v1/kv/'
const ANSWER = 'HTTP/1.1 204 No Content\r\nETag: "1767225613784559"\r\nConnection: keep-alive\r\n\r\n'

/** An entry: `u32 length, u8 keyLength, key, value`. */
const KEY_AT = 5
const log = new SyncedLog(join(directory, `ceiling-${id}`))
/** @type {Map<string, Buffer>} */
const values = new Map()
/** Indexed by node id. @type {Link[]} */
const links = []
/** The entries proposed in this turn, and their callbacks. */
let gathering = { entries: [], waiting: [] }
const batches = new Map()
let lastBatch = 0
/** Callbacks of the PUTs that were forwarded to another leader. */
const forwarded = new Map()
let lastForwarded = 0

function put(key, value, onDone) {
  const entry = Buffer.allocUnsafe(KEY_AT + key.length + value.length)
  entry.writeUInt32LE(entry.length, 0)
  entry[4] = key.length
  entry.latin1Write(key, KEY_AT)
  value.copy(entry, KEY_AT + key.length)
  const leader = Number.parseInt(key.slice(0, 4), 16) % NODES
  if (leader === id) {
    propose(entry, onDone)
    return
  }
  forwarded.set(++lastForwarded, onDone)
  links[leader].send('put', lastForwarded, entry)
}

function propose(entry, onDone) {
  gathering.entries.push(entry)
  gathering.waiting.push(onDone)
  if (gathering.entries.length === 1) setImmediate(replicate)
}

function replicate() {
  const { entries, waiting } = gathering
  gathering = { entries: [], waiting: [] }
  const bytes = Buffer.concat(entries)
  const number = ++lastBatch
  batches.set(number, { bytes, waiting, copies: 0 })
  for (const link of links) link?.send('append', number, bytes)
  log.append(bytes, () => onCopied(number))
}

function onCopied(number) {
  const batch = batches.get(number)
  batch.copies++
  if (batch.copies === NODES) batches.delete(number)
  if (batch.copies !== MAJORITY) return
  apply(batch.bytes)
  for (const onDone of batch.waiting) onDone()
}

function apply(bytes) {
  for (let at = 0; at < bytes.length; at += bytes.readUInt32LE(at)) {
    const valueAt = at + KEY_AT + bytes[at + 4]
    values.set(bytes.latin1Slice(at + KEY_AT, valueAt), bytes.subarray(valueAt, at + bytes.readUInt32LE(at)))
  }
}

function onMessage(link, kind, number, body) {
  if (kind === 'hello') links[number] = link
  else if (kind === 'put') propose(body, () => link.send('done', number))
  else if (kind === 'copied') onCopied(number)
  else if (kind === 'append') {
    apply(body)
    log.append(body, () => link.send('copied', number))
  } else {
    const onDone = forwarded.get(number)
    forwarded.delete(number)
    onDone()
  }
}

function onRequest(socket, request) {
  const headEnd = request.indexOf('\r\n\r\n')
  const keyEnd = request.indexOf(' ', 4 + PATH.length)
  const key = request.latin1Slice(4 + PATH.length, keyEnd)
  put(key, request.subarray(headEnd + 4), () => socket.write(ANSWER, 'latin1'))
}

const peers = net.createServer((socket) => new Link(socket, onMessage)).listen(0, '127.0.0.1')
const server = net.createServer({ noDelay: true }, (socket) => {
  socket.on('error', () => {}).on('data', (request) => onRequest(socket, request))
})
server.listen(0, '127.0.0.1', () => process.send({ port: server.address().port, peerPort: peers.address().port }))
// Each node dials the nodes with lower ids.
process.on('message', (ports) => {
  for (let other = 0; other < id; other++) {
    links[other] = new Link(net.connect(ports[other], '127.0.0.1'), onMessage)
    links[other].send('hello', id)
  }
})
process.on('disconnect', () => process.exit(0))
