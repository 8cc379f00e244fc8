import { type CertificateName, silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { expect, it } from 'vitest'
import { Authenticator } from './authenticator.js'
import { Login } from './login.js'

const hashToken = (token: string): string => `#${token}`
const coded = (code: string) => expect.objectContaining({ code })

function setUp() {
  const clock = new ManualClock()
  const authenticator = new Authenticator({ clock, logger: silentLogger, hashToken })
  const tokens = [{ hash: hashToken('t'), createdMs: 0, expiresMs: clock.wallMs() + 1_000 }]
  return {
    clock,
    load: () => authenticator.load({ users: [{ name: 'alice', roles: [], tokens }], roles: [] }),
    logIn: (authorization?: string, certificate?: CertificateName) =>
      new Login(authenticator, { address: 'a', authorization, certificate }),
  }
}

it('admits only certificates before the record is loaded, but calls no token invalid', () => {
  const { logIn } = setUp()
  expect(logIn(undefined, 'admin').requireUser()).toBe('certificate:admin')
  expect(() => logIn('Bearer t').requireUser()).toThrow(coded('UNAVAILABLE'))
  expect(() => logIn().requireUser()).toThrow(coded('UNAUTHENTICATED'))
})

it("gives a proxy's rights to nobody whose Authorization header it passes on", () => {
  const { logIn, load } = setUp()
  load()
  expect(() => logIn('bearer t', 'admin').requireRole('viewer', 'x')).toThrow(coded('PERMISSION_DENIED'))
  for (const header of ['', 't', 'Bearer', 'Bearer x', 'Digest t', `Bearer ${hashToken('t')}`]) {
    expect(() => logIn(header, 'admin').requireUser()).toThrow(coded('UNAUTHENTICATED'))
  }
})

it('ends an open login when its token expires', () => {
  const { logIn, load, clock } = setUp()
  load()
  const login = logIn('Bearer t')
  clock.advance(999)
  expect(login.requireUser()).toBe('alice')
  clock.advance(1)
  expect(() => login.requireUser()).toThrow('has expired')
})
