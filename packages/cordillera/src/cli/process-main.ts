import { PLAN_VARIABLE, SupervisorLink } from '@cordillera/runtime'
import { setSignalDefaults } from './signals.js'
import { runStart } from './start/start-command.js'

setSignalDefaults()
// Terminals and systemd signal all processes at once. The supervisor decides what follows.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => {})
// There is nowhere left to report this error.
process.stderr.on('error', () => {})

const supervisor = new SupervisorLink(JSON.parse(process.env[PLAN_VARIABLE]!))
void runStart(supervisor.plan.config, supervisor)
