/** The scenarios of the default benchmark. Each group includes the bare server as its baseline. */
const OPERATIONS = ['put', 'get']
const TARGETS = ['bare', 'one', 'all']

export function scenariosFor({ connections, only }) {
  const groups = OPERATIONS.flatMap((operation) => connections.map((count) => ({ operation, connections: count })))
  return groups
    .map((group) => ({ ...group, scenarios: TARGETS.map((target) => scenario(group, target)) }))
    .map((group) => ({
      ...group,
      scenarios: group.scenarios.filter(({ name, target }) => target === 'bare' || matches(name, only)),
    }))
    .filter(({ scenarios }) => scenarios.length > 1)
}

function scenario({ operation, connections }, target) {
  return { name: `${operation}-${connections}-${target}`, operation, connections, target }
}

function matches(name, only) {
  return only === undefined || only.split(',').some((part) => name.includes(part))
}

/** A missed goal is printed but does not fail the run, because shared machines are noisy. */
export const GOALS = [
  { scenarios: ['put-64-one', 'put-64-all'], figure: 'ratio', atLeast: 0.35, unit: 'of the bare server' },
  { scenarios: ['get-64-one', 'get-64-all'], figure: 'ratio', atLeast: 0.5, unit: 'of the bare server' },
  { scenarios: ['put-256-one', 'put-256-all'], figure: 'writesPerSync', atLeast: 15, unit: 'writes per sync' },
]
