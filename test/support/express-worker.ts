import type { AddressInfo } from 'node:net'
import { open } from 'cordillera'
import { RateLimitStore } from 'cordillera/express-rate-limit'
import { SessionStore } from 'cordillera/express-session'
import express from 'express'
import { rateLimit } from 'express-rate-limit'
import session from 'express-session'

// One worker of an Express app. All workers open the same directory.
const db = open(process.argv[2]!)
await db.open()

const app = express()
app.get('/limited', rateLimit({ windowMs: 3_600_000, limit: 100, store: new RateLimitStore(db) }), (_, response) => {
  response.send('ok')
})
app.use(session({ secret: 'test', resave: false, saveUninitialized: false, store: new SessionStore(db) }))
app.get('/visit', (request, response) => {
  const state: session.Session & { visits?: number } = request.session
  state.visits = (state.visits ?? 0) + 1
  response.send(`${state.visits}`)
})
const server = app.listen(0, '127.0.0.1', () => process.send!((server.address() as AddressInfo).port))
process.on('disconnect', () => process.exit())
