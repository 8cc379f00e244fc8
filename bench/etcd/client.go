// The load generator for etcd, with etcd's own client. It serves the same jobs as
// ../support/connect-client.ts, in the protocol of ../support/job-process.ts.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand"
	"os"
	"sort"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
)

type job struct {
	Kind string

	// open
	Addresses []string
	Keys      []string
	Values    [][]byte

	// measure
	Operation              string
	InFlight               int
	LeadInSeconds, Seconds float64
}

var (
	client *clientv3.Client
	keys   []string
	values []string
	// The last revision of each key, for compare-and-put.
	revisions []int64
	output    = json.NewEncoder(os.NewFile(3, "answers"))
)

// A worker has one request in flight.
type worker struct {
	*rand.Rand
	index, count int
}

var operations = map[string]func(context.Context, worker) error{
	// As Kubernetes sends it. Each worker has its own keys, so every comparison must hold.
	"compare-and-put": func(ctx context.Context, w worker) error {
		i := w.index + w.count*w.Intn(len(keys)/w.count)
		answer, err := client.Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(keys[i]), "=", revisions[i])).
			Then(clientv3.OpPut(keys[i], w.anyOf(values))).
			Else(clientv3.OpGet(keys[i])).
			Commit()
		if err != nil {
			return err
		}
		if !answer.Succeeded {
			return errors.New("a comparison failed")
		}
		revisions[i] = answer.Header.Revision
		return nil
	},
	"put-one-key": func(ctx context.Context, w worker) error {
		_, err := client.Put(ctx, keys[0], w.anyOf(values))
		return err
	},
	// The keys are hashed, so neighbours in the list lie all over the key space.
	"txn-of-100-puts": func(ctx context.Context, w worker) error {
		puts, first := make([]clientv3.Op, 100), w.Intn(len(keys))
		for i := range puts {
			puts[i] = clientv3.OpPut(keys[(first+i)%len(keys)], w.anyOf(values))
		}
		_, err := client.Txn(ctx).Then(puts...).Commit()
		return err
	},
	"put": func(ctx context.Context, w worker) error {
		_, err := client.Put(ctx, w.anyOf(keys), w.anyOf(values))
		return err
	},
	// Reads are linearizable by default.
	"get": func(ctx context.Context, w worker) error {
		answer, err := client.Get(ctx, w.anyOf(keys))
		if err == nil && (len(answer.Kvs) != 1 || len(answer.Kvs[0].Value) != len(values[0])) {
			return errors.New("a value is missing or truncated")
		}
		return err
	},
}

func main() {
	jobs := map[string]func(job) (any, error){"open": open, "measure": measure}
	for input := json.NewDecoder(os.Stdin); ; {
		var next job
		if input.Decode(&next) != nil {
			return
		}
		if result, err := jobs[next.Kind](next); err != nil {
			send("failed", fmt.Sprint("A request to etcd failed: ", err))
		} else {
			send("result", result)
		}
	}
}

// open connects, and writes every key once.
func open(j job) (_ any, err error) {
	if client, err = clientv3.New(clientv3.Config{Endpoints: j.Addresses}); err != nil {
		return nil, err
	}
	keys = j.Keys
	for _, value := range j.Values {
		values = append(values, string(value))
	}
	const chains = 64
	return nil, inParallel(chains, 5*time.Minute, func(ctx context.Context, chain int) (err error) {
		for i := chain; i < len(keys) && err == nil; i += chains {
			_, err = client.Put(ctx, keys[i], values[i%len(values)])
		}
		return err
	})
}

// measure keeps operations in flight, and counts those that end while the window is open.
func measure(j job) (any, error) {
	if j.Operation == "compare-and-put" {
		if err := readRevisions(); err != nil {
			return nil, err
		}
	}
	var isOpen, hasClosed atomic.Bool
	go func() {
		time.Sleep(seconds(j.LeadInSeconds))
		send("event", "opened")
		isOpen.Store(true)
		time.Sleep(seconds(j.Seconds))
		isOpen.Store(false)
		send("event", "closed")
		hasClosed.Store(true)
	}()
	run := operations[j.Operation]
	byChain := make([][]float64, j.InFlight)
	timeout := seconds(j.LeadInSeconds+j.Seconds) + 30*time.Second
	err := inParallel(j.InFlight, timeout, func(ctx context.Context, chain int) error {
		w := worker{rand.New(rand.NewSource(time.Now().UnixNano() + int64(chain))), chain, j.InFlight}
		for !hasClosed.Load() {
			startedAt := time.Now()
			if err := run(ctx, w); err != nil {
				return err
			}
			if isOpen.Load() {
				byChain[chain] = append(byChain[chain], time.Since(startedAt).Seconds()*1000)
			}
		}
		return nil
	})
	var all []float64
	for _, latencies := range byChain {
		all = append(all, latencies...)
	}
	sort.Float64s(all)
	return map[string]any{"operations": len(all), "p50Ms": percentile(all, 50), "p99Ms": percentile(all, 99)}, err
}

func readRevisions() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	answer, err := client.Get(ctx, "", clientv3.WithFromKey(), clientv3.WithKeysOnly())
	if err != nil {
		return err
	}
	byKey := map[string]int64{}
	for _, entry := range answer.Kvs {
		byKey[string(entry.Key)] = entry.ModRevision
	}
	revisions = make([]int64, len(keys))
	for i, key := range keys {
		revisions[i] = byKey[key]
	}
	return nil
}

// inParallel waits for all chains, and returns the first error.
func inParallel(chains int, timeout time.Duration, run func(context.Context, int) error) (first error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	ended := make(chan error)
	for chain := 0; chain < chains; chain++ {
		go func(chain int) { ended <- run(ctx, chain) }(chain)
	}
	for chain := 0; chain < chains; chain++ {
		if err := <-ended; first == nil {
			first = err
		}
	}
	return first
}

func percentile(sorted []float64, percent float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[int(math.Ceil(float64(len(sorted))*percent/100))-1]
}

func (w worker) anyOf(items []string) string {
	return items[w.Intn(len(items))]
}

func seconds(count float64) time.Duration {
	return time.Duration(count * float64(time.Second))
}

func send(kind string, value any) {
	if output.Encode(map[string]any{kind: value}) != nil {
		os.Exit(1)
	}
}
