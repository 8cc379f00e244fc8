import { silentLogger } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { Authenticator, Login } from '@cordillera/ranges'
import { expect, it } from 'vitest'
import { clientIdOf, decideLogin, loginHeaders } from './client-login.js'

it("admits a client only with a valid token, and never under another client's id", () => {
  const hashToken = (token: string): string => `#${token}`
  const authenticator = new Authenticator({ clock: new ManualClock(), logger: silentLogger, hashToken })
  const tokens = [{ hash: hashToken('valid'), createdMs: 0, expiresMs: null }]
  authenticator.load({ users: [{ name: 'u', roles: [], tokens }], roles: [] })
  const decide = (token: string, sessionSecret: string) => {
    const headers = loginHeaders({ sessionSecret, read: () => token })
    const login = new Login(authenticator, {
      address: 'a',
      authorization: headers.authorization,
      certificate: undefined,
    })
    return decideLogin(login, clientIdOf('own'), headers)?.detail
  }
  expect(decide('valid', 'own')).toBeUndefined()
  expect(decide('wrong', 'own')).toContain('unknown')
  expect(decide('valid', 'guessed')).toContain('session secret')
})
