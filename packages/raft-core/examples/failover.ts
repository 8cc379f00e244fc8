// Runs three replicas of the map in one process, and pauses their leader until it is replaced.
import { type MapMessage, ReplicatedMap } from './replicated-map.js'

const voters = [1, 2, 3]
const network: MapMessage[] = []
const replicas = voters.map((id) => new ReplicatedMap(id, voters, (message) => network.push(message)))
let running = replicas

/** Simulates five seconds, and returns the leader. Messages to a paused replica are lost. */
function advance(): ReplicatedMap {
  for (let tick = 0; tick < 50; tick++) {
    for (const replica of running) replica.tick()
    for (const message of network.splice(0)) running.find(({ id }) => id === message.to)?.receive(message)
  }
  return running.find(({ group }) => group.role === 'leader')!
}

async function show(calls: Record<string, Promise<unknown>>): Promise<void> {
  advance()
  const lines = Object.entries(calls).map(
    async ([name, call]) => `  ${name} -> ${(await call.catch((error) => error.message)) ?? 'ok'}`,
  )
  console.log((await Promise.all(lines)).join('\n'))
}

const first = advance()
console.log(`Replica ${first.id} leads in term ${first.group.term}.`)
await show({ 'set colour red': first.set('colour', 'red') })

running = replicas.filter((replica) => replica !== first)
const second = advance()
console.log(`Replica ${first.id} is paused. Replica ${second.id} leads in term ${second.group.term}.`)
await show({ 'get colour': second.get('colour') })
await show({ 'set colour green': second.set('colour', 'green') })

running = replicas
console.log(`Replica ${first.id} resumes, and believes that it is the ${first.group.role}.`)
await show({ 'get colour': first.get('colour'), 'set colour blue': first.set('colour', 'blue') })

console.log(`Replica ${first.group.leader} still leads.`)
await show({ 'get colour': second.get('colour') })
