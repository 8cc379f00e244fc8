/** A link shortener. It runs alone, or as one node of a cluster if `PEER` is set. */
import { open } from 'cordillera'
import express from 'express'

const { PORT = 3000, DATA = './data/express', PEER, HTTP, JOIN } = process.env
const db = open(DATA, { peer: PEER, http: HTTP, join: JOIN?.split(',') })
await db.open()

const app = express()

app.put('/:name', express.text({ type: () => true }), async (request, response) => {
  if (!URL.canParse(request.body)) return response.status(400).send('Send a URL as the body.\n')
  try {
    await db.put(`links/${request.params.name}`, request.body, { ifVersion: 0 }) // must be new
    response.status(201).send('Created.\n')
  } catch (error) {
    if (error.code !== 'VERSION_MISMATCH') throw error
    response.status(409).send('This name is taken.\n')
  }
})

app.get('/:name', async (request, response) => {
  const url = await db.get(`links/${request.params.name}`)
  if (url === undefined) return response.status(404).send('There is no such link.\n')
  const visits = await db.add(`visits/${request.params.name}`, 1)
  response.status(302).location(url).send(`Visit ${visits} of ${url}\n`)
})

const server = app.listen(PORT, '127.0.0.1', (error) => {
  if (error) throw error
  console.log(`Listening on http://127.0.0.1:${PORT}`)
})

// Closing hands this node's leaderships over. No acknowledged write depends on it.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => server.close(() => db.close()))
