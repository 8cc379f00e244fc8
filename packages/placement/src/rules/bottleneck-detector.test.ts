import { expect, it } from 'vitest'
import { BottleneckDetector } from './bottleneck-detector.js'
import { IDLE, type Utilization } from './resources.js'

/** Returns a function that lets seconds pass at one utilization, and then lists the bottlenecks. */
function start() {
  const detector = new BottleneckDetector()
  let nowMs = 0
  return (seconds: number, utilization: Partial<Utilization> = {}) => {
    for (let left = seconds; left > 0; left--) {
      nowMs += 1_000
      detector.onSecond({ ...IDLE, ...utilization }, nowMs)
    }
    return detector.at(nowMs)
  }
}

it('hiccups make no bottleneck, however often they come', () => {
  const pass = start()
  for (let minute = 0; minute < 60; minute++) expect([...pass(15, { link: 1 }), ...pass(45)]).toEqual([])
})

it('a disk that is full half of the time becomes a bottleneck', () => {
  const pass = start()
  for (let i = 0; i < 15; i++) {
    pass(5, { disk: 0.9 })
    pass(5, { disk: 0.3 })
  }
  expect(pass(0)).toEqual(['disk'])
})

it('a bottleneck lasts five minutes after its relief, and a hiccup does not renew it', () => {
  const pass = start()
  pass(30, { link: 1 })
  pass(200)
  pass(15, { link: 1 })
  expect(pass(80)).toEqual(['link'])
  expect(pass(10)).toEqual([])
})

it('a queue for half of the time renews the bottleneck of a link, but a CPU may be that busy', () => {
  const pass = start()
  pass(30, { cpu: 1, link: 1 })
  expect(pass(3_600, { cpu: 0.6, link: 0.6 })).toEqual(['link'])
})
