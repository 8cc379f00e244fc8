import type { RunTurns } from '../environment/virtual-clock.js'

/** Turns are batched, because each pass of the event loop costs a system call. */
const TURNS_PER_PASS = 64

/**
 * Runs turns on Node's event loop, which drains all promise jobs before each `setImmediate`
 * callback. This is the simulator's only use of the real event loop.
 */
export const turnsOfNode: RunTurns = (turn) =>
  new Promise((resolve, reject) => {
    let isOver = false
    const run = (): void => {
      if (isOver) return
      try {
        if (turn()) return
        resolve()
      } catch (error) {
        reject(error)
      }
      isOver = true
    }
    const pass = (): void => {
      run()
      if (isOver) return
      for (let i = 1; i < TURNS_PER_PASS; i++) setImmediate(run)
      setImmediate(pass)
    }
    setImmediate(pass)
  })
