import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { Brand, Button, Command, Failure, Field, Notice } from '../parts/basics.js'
import { Advice } from '../parts/cluster-parts.js'
import { useHasKeptDraft } from '../parts/unfinished.js'
import { logIn } from './session.js'

const REFUSED =
  'this node does not accept the token. It may have expired, or been revoked. A node that has restarted accepts none until it reaches a majority; cordillera doctor, with the administrator’s certificate, says why.'

export function Login({ isRefused }: { isRefused: boolean }) {
  const [text, setText] = useState('')
  const login = useMutation({ mutationFn: logIn, gcTime: 0 })
  const hasDraft = useHasKeptDraft()
  return (
    <main className="login">
      <Brand />
      <form
        className="card stack"
        onSubmit={(event) => {
          event.preventDefault()
          login.mutate(text.trim())
        }}
      >
        <header>
          <h1>Log in</h1>
          <p className="muted">The console has exactly the rights of your token, and keeps it only in this tab.</p>
        </header>
        {login.error && <Failure error={login.error} />}
        {(login.isIdle ? isRefused : login.data === false) && (
          <Notice tone="critical">
            <Advice text={REFUSED} />
          </Notice>
        )}
        {hasDraft && (
          <Notice tone="warning">
            This tab has an unsaved draft. It is kept if the same user logs in, and discarded for any other.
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
        <Button type="submit" kind="primary" disabled={login.isPending}>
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
