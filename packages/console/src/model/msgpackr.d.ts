/** This entry point generates no code, which the page's policy forbids. It comes without types. */
declare module 'msgpackr/index-no-eval' {
  export * from 'msgpackr'
}
