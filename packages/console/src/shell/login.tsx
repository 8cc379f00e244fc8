import { useState } from 'react'
import { setToken } from '../data/http.js'
import { Brand, Button, Command, Field, Notice } from '../parts/basics.js'
import { Advice } from '../parts/cluster-parts.js'

const REFUSED =
  'this node does not accept the token. It may have expired, or been revoked. A node that has restarted accepts none until it reaches a majority; cordillera doctor, with the administrator’s certificate, says why.'

export function Login({ isRefused }: { isRefused: boolean }) {
  const [text, setText] = useState('')
  return (
    <main className="login">
      <Brand />
      <form
        className="card stack"
        onSubmit={(event) => {
          event.preventDefault()
          setToken(text.trim())
        }}
      >
        <header>
          <h1>Log in</h1>
          <p className="muted">The console has exactly the rights of your token, and keeps it only in this tab.</p>
        </header>
        {isRefused && (
          <Notice tone="critical">
            <Advice text={REFUSED} />
          </Notice>
        )}
        <Field label="Token">
          {/* A header can hold only visible ASCII. */}
          <input
            className="input mono"
            type="password"
            // biome-ignore lint/a11y/noAutofocus: this field is all that the page offers
            autoFocus
            required
            pattern="\s*[!-~]+\s*"
            autoComplete="off"
            value={text}
            onChange={({ target }) => setText(target.value)}
          />
        </Field>
        <Button type="submit" kind="primary">
          Log in
        </Button>
        <div className="field">
          <p className="muted">An administrator creates a token with:</p>
          <Command text="cordillera user token NAME" />
        </div>
      </form>
    </main>
  )
}
