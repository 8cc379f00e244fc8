import { CordilleraError } from '@cordillera/base'
import { logWriterTo } from '@cordillera/runtime'
import { expect, it, onTestFinished, vi } from 'vitest'
import { printError } from './print-error.js'

it("a server's last line has its own advice, and never names another node", () => {
  const write = vi.spyOn(logWriterTo(2), 'write').mockReturnValue()
  onTestFinished(() => write.mockRestore())
  const error = new CordilleraError('STATE_DAMAGED', { detail: 'a table is damaged' })
  printError(error)
  printError(error, 'start the node again')
  expect(write.mock.calls.flat()).toEqual([
    'cordillera: STATE_DAMAGED: a table is damaged\n',
    'cordillera: STATE_DAMAGED: a table is damaged (start the node again)\n',
  ])
})
