package main

import (
	"context"
	"sync"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
	"go.etcd.io/etcd/pkg/transport"
)

type etcd struct {
	client *clientv3.Client
	shared bool
}

var (
	value  string
	opened []*clientv3.Client
)

func setValue(bytes []byte) { value = string(bytes) }

// dial: gRPC carries many calls on a connection.
func dial(target string, number int) (session, error) {
	if *connections > 0 && number >= *connections {
		return &etcd{opened[number%*connections], true}, nil
	}
	config := clientv3.Config{Endpoints: []string{target}, DialTimeout: 5 * time.Second}
	if *tlsFiles != "" {
		files := transport.TLSInfo{
			TrustedCAFile: *tlsFiles + "/ca.pem",
			CertFile:      *tlsFiles + "/server.pem",
			KeyFile:       *tlsFiles + "/server.key",
		}
		var err error
		if config.TLS, err = files.ClientConfig(); err != nil {
			return nil, err
		}
	}
	client, err := clientv3.New(config)
	if err != nil {
		return nil, err
	}
	opened = append(opened, client)
	return &etcd{client, false}, nil
}

func (e *etcd) call(operation, key string) error {
	ctx, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	var err error
	switch operation {
	case "get":
		_, err = e.client.Get(ctx, key)
	case "txn":
		free := clientv3.Compare(clientv3.CreateRevision("lock"), "=", 0)
		_, err = e.client.Txn(ctx).If(free).Then(clientv3.OpPut(key, value)).Commit()
	case "list":
		_, err = e.client.Get(ctx, "key", clientv3.WithPrefix())
	case "page":
		_, err = e.client.Get(ctx, "key", clientv3.WithPrefix(), clientv3.WithLimit(500))
	case "mutex":
		err = e.lockOnce(ctx, "mutex/"+key)
	default:
		_, err = e.client.Put(ctx, key, value)
	}
	return err
}

// lockOnce acquires and releases a mutex in a new session.
func (e *etcd) lockOnce(ctx context.Context, name string) error {
	session, err := concurrency.NewSession(e.client)
	if err != nil {
		return err
	}
	defer session.Close()
	mutex := concurrency.NewMutex(session, name)
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	return mutex.Unlock(context.Background())
}

// watch returns when the server has confirmed it.
func (e *etcd) watch(seen func()) error {
	changes := e.client.Watch(
		context.Background(), "", clientv3.WithPrefix(), clientv3.WithCreatedNotify(),
	)
	created := <-changes
	if err := created.Err(); err != nil {
		return err
	}
	go func() {
		for change := range changes {
			for range change.Events {
				seen()
			}
		}
	}()
	return nil
}

// hold has the client's library keep a lease alive, with the TTL of raftd's sessions.
func (e *etcd) hold() error {
	lease, err := e.client.Grant(context.Background(), 15)
	if err != nil {
		return err
	}
	answers, err := e.client.KeepAlive(context.Background(), lease.ID)
	go func() {
		for range answers {
		}
	}()
	return err
}

func (e *etcd) close() {
	if !e.shared {
		e.client.Close()
	}
}

// pipelined keeps `window` calls in flight on one connection, which is what gRPC does best.
func (l *load) pipelined(s session, window int, result *seen) {
	results := make([]seen, window)
	var running sync.WaitGroup
	for number := range results {
		running.Add(1)
		go func(number int) {
			defer running.Done()
			l.one(s, &results[number])
		}(number)
	}
	running.Wait()
	for _, each := range results {
		result.nanoseconds = append(result.nanoseconds, each.nanoseconds...)
		result.errors += each.errors
		if result.firstError == nil {
			result.firstError = each.firstError
		}
	}
}
