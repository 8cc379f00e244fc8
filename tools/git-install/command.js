#!/usr/bin/env node
// The command of the top-level package. See README.md.
import { existsSync } from 'node:fs'

const isCheckout = existsSync(new URL('../../packages', import.meta.url))
await import(isCheckout ? '../../packages/cordillera/cordillera.js' : './unbuilt.js')
