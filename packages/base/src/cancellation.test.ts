import { expect, it, vi } from 'vitest'
import { Cancellation } from './cancellation.js'

const errorOf = (mayHaveWritten: boolean): Error => new Error(mayHaveWritten ? 'unknown' : 'aborted')

it.each([false, true])('an abort waits for the answers to its writes (may have written: %s)', (mayHaveWritten) => {
  const [cancellation, withdraw, onEnd] = [new Cancellation(), vi.fn(), vi.fn()]
  const answers = [cancellation.beginWrite(() => withdraw()), cancellation.beginWrite(() => withdraw())]
  cancellation.onEnd(onEnd)
  cancellation.abort(errorOf)
  expect(withdraw).toHaveBeenCalledTimes(2)
  answers[0]!(mayHaveWritten)
  expect(onEnd).not.toHaveBeenCalled()
  answers[1]!(false)
  expect(onEnd.mock.calls).toEqual([[errorOf(mayHaveWritten)]])
})

it('a write that begins after the abort is withdrawn at once', () => {
  const [cancellation, withdraw] = [new Cancellation(), vi.fn()]
  cancellation.abort(errorOf)
  cancellation.beginWrite(withdraw)
  expect(withdraw).toHaveBeenCalledOnce()
})

it("the call's error replaces that of a withdrawn operation", () => {
  const [cancellation, done] = [new Cancellation(), vi.fn()]
  const answerWrite = cancellation.beginWrite(() => {})
  const answer = cancellation.raceCallback(done)
  cancellation.abort(errorOf)
  answer(new Error('timed out'))
  answerWrite(false)
  answer(undefined, 'late')
  expect(done.mock.calls).toEqual([[errorOf(false), undefined]])
})

it('a result that comes after the abort is discarded', async () => {
  const [cancellation, discard] = [new Cancellation(), vi.fn()]
  const raced = cancellation.race(Promise.resolve('snapshot'), discard)
  cancellation.abort(errorOf)
  await expect(raced).rejects.toEqual(errorOf(false))
  expect(discard).toHaveBeenCalledWith('snapshot')
})

it('an abort calls the remaining listeners in order, although they remove others', () => {
  const cancellation = new Cancellation()
  const called: number[] = []
  const stops: (() => void)[] = [0, 1, 2, 3, 4].map((i) =>
    cancellation.onEnd(() => {
      called.push(i)
      stops[i]!()
      stops[3]!()
    }),
  )
  for (const i of [1, 0, 1]) stops[i]!()
  cancellation.abort(errorOf)
  expect(called).toEqual([2, 4])
})
