// Preloaded into a process, this makes its clocks and timers run at SPEED times the real pace.
// The compiler's command defines SPEED, and START_SECONDS: the moment at which the wall clock is
// still right. So all processes agree on the time. It covers the calls that Node.js makes on glibc.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <pthread.h>
#include <stdint.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/time.h>
#include <time.h>

#define BILLION 1000000000LL
// The function of the C library that ours replaces.
#define REAL(name) ({ static __typeof__(name) *real; real ?: (real = dlsym(RTLD_NEXT, #name)); })

// Wall-clock times are scaled from the start. Times since the boot are far smaller, and are scaled
// from zero.
static struct timespec scaled(struct timespec time, double factor) {
  int64_t base = time.tv_sec > START_SECONDS / 2 ? START_SECONDS : 0;
  int64_t nanos = ((time.tv_sec - base) * BILLION + time.tv_nsec) * factor;
  return (struct timespec){base + nanos / BILLION, nanos % BILLION};
}

static void slow_down(struct timeval *time) {
  struct timespec exact;
  TIMEVAL_TO_TIMESPEC(time, &exact);
  exact = scaled(exact, SPEED);
  TIMESPEC_TO_TIMEVAL(time, &exact);
}

// A negative timeout means no timeout.
static int stretched(int ms) { return ms <= 0 ? ms : ms / SPEED < INT_MAX ? ms / SPEED + 0.5 : INT_MAX; }

int clock_gettime(clockid_t clock, struct timespec *time) {
  if (REAL(clock_gettime)(clock, time) != 0) return -1;
  *time = scaled(*time, SPEED);
  return 0;
}

int gettimeofday(struct timeval *time, void *zone) {
  if (REAL(gettimeofday)(time, zone) != 0) return -1;
  slow_down(time);
  return 0;
}

// A node divides its CPU time by the time that has passed, to see how much of its quota it uses.
int getrusage(__rusage_who_t who, struct rusage *usage) {
  if (REAL(getrusage)(who, usage) != 0) return -1;
  slow_down(&usage->ru_utime);
  slow_down(&usage->ru_stime);
  return 0;
}

int epoll_wait(int poll, struct epoll_event *events, int count, int ms) {
  return REAL(epoll_wait)(poll, events, count, stretched(ms));
}

int epoll_pwait(int poll, struct epoll_event *events, int count, int ms, const sigset_t *signals) {
  return REAL(epoll_pwait)(poll, events, count, stretched(ms), signals);
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
  struct timespec real_deadline = scaled(*deadline, 1.0 / SPEED);
  return REAL(pthread_cond_timedwait)(condition, mutex, &real_deadline);
}
