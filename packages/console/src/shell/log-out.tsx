import { Button } from '../parts/basics.js'
import { closeDialog, dialog, Modal } from '../parts/dialog.js'
import { hasDraft } from '../parts/unfinished.js'
import { restartWith } from './session.js'

const logOut = (): void => restartWith(null)

export function askToLogOut(): void {
  if (hasDraft()) dialog.set(<LogOutDialog />)
  else logOut()
}

function LogOutDialog() {
  return (
    <Modal label="Log out">
      <form>
        <div className="stack">
          <header>
            <h2>Log out</h2>
            <p className="muted">You have an unsaved draft, which logging out discards.</p>
          </header>
        </div>
        <footer className="row">
          <Button onClick={closeDialog}>Stay logged in</Button>
          <Button kind="danger" onClick={logOut}>
            Discard and log out
          </Button>
        </footer>
      </form>
    </Modal>
  )
}
