#!/usr/bin/env node
// npm links a command only if its file exists at install time, and dist/ does not yet.
import './dist/bin.js'
