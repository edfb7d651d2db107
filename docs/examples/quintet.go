// Package quintet is a small Quintet client for Go 1.19 or later, with only the standard library. Copy it into your
// project. It handles small files. The manual's guide "Other languages" explains the rules that it follows.
package quintet

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"
)

const (
	firstAttempt     = 2 * time.Second
	maxTimeout       = 30 * time.Minute // The cluster forgets a key after an hour, so retries must stop well before.
	lockWait         = 50 * time.Second // Many proxies give up after a minute.
	watchSilence     = 35 * time.Second // A working server sends something every 15 seconds.
	renewalsPerLease = 5
)

var (
	// ErrOutcomeUnknown means that a change may or may not have been applied. So does a context's error.
	ErrOutcomeUnknown = errors.New("no server answered in time")
	// ErrLockLost means that somebody else may hold the lock by now.
	ErrLockLost = errors.New("the lock was lost")

	retriedStatuses = map[int]bool{307: true, 408: true, 502: true, 503: true, 504: true}
	digits          = regexp.MustCompile(`\d+`)
)

// RefusedError is an error response of the cluster.
type RefusedError struct {
	Status int
	Detail string
	Path   string // The file whose condition failed in a transaction.
}

func (e *RefusedError) Error() string { return fmt.Sprintf("%d: %s", e.Status, e.Detail) }

// Status returns the HTTP status of a RefusedError, and 0 for anything else.
func Status(err error) int {
	var refused *RefusedError
	if errors.As(err, &refused) {
		return refused.Status
	}
	return 0
}

// Client is safe for concurrent use. Set its fields before the first request.
type Client struct {
	User, Token string
	Timeout     time.Duration // How long to retry a request.
	HTTP        *http.Client

	servers   []string
	failovers atomic.Int64 // Selects the current server.
}

// New returns a client for URLs such as "http://localhost:8180".
func New(servers ...string) (*Client, error) {
	if len(servers) == 0 {
		return nil, errors.New("pass at least one server's URL")
	}
	for _, server := range servers {
		if parsed, err := url.Parse(server); err != nil || parsed.Host == "" {
			return nil, fmt.Errorf("%q isn't a URL such as http://localhost:8180", server)
		}
	}
	// Fail over instead of following a redirect, for which Go would drop the credentials.
	stay := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &Client{Timeout: 30 * time.Second, HTTP: &http.Client{CheckRedirect: stay}, servers: servers}, nil
}

// Failover

type request struct {
	method, target string
	header         map[string]string
	body           []byte
	key            string
	wait           time.Duration // How long the server may hold the request on purpose.
}

// change sends all attempts with the same key, so the cluster applies at most one of them.
func (c *Client) change(ctx context.Context, r request) ([]byte, error) {
	r.key = hex.EncodeToString(randomBytes(16))
	body, _, err := c.retry(ctx, r)
	return body, err
}

// retry sends a request that is safe to repeat, until a server answers.
func (c *Client) retry(ctx context.Context, r request) ([]byte, http.Header, error) {
	began := time.Now()
	patience := firstAttempt
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline)/4 < patience {
		patience = time.Until(deadline) / 4 // Leave time for other servers.
	}
	for {
		server := c.failovers.Load()
		body, header, err := c.attempt(ctx, server, r, r.wait+patience)
		if err == nil || isFinal(err) {
			return body, header, err
		}
		if errors.Is(err, context.DeadlineExceeded) {
			patience *= 2 // The whole cluster may just be slow.
		}
		if err := c.failOver(ctx, server); err != nil {
			return nil, nil, err
		}
		if spent := time.Since(began); spent > r.wait+c.Timeout || spent > maxTimeout {
			return nil, nil, fmt.Errorf("%w: %v", ErrOutcomeUnknown, err)
		}
	}
}

func (c *Client) attempt(ctx context.Context, server int64, r request, limit time.Duration) ([]byte, http.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	response, err := c.open(ctx, server, r)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return body, response.Header, err
}

// open returns a successful response, whose body the caller must close.
func (c *Client) open(ctx context.Context, server int64, r request) (*http.Response, error) {
	base := strings.TrimSuffix(c.servers[server%int64(len(c.servers))], "/")
	outgoing, err := http.NewRequestWithContext(ctx, r.method, base+r.target, bytes.NewReader(r.body))
	if err != nil {
		return nil, err
	}
	for name, value := range r.header {
		outgoing.Header.Set(name, value)
	}
	if r.key != "" {
		outgoing.Header.Set("Idempotency-Key", r.key)
	}
	if c.User != "" {
		outgoing.SetBasicAuth(c.User, c.Token)
	}
	response, err := c.HTTP.Do(outgoing)
	if err != nil || response.StatusCode < 300 {
		return response, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}
	refused := &RefusedError{Status: response.StatusCode}
	if json.Unmarshal(body, refused) != nil {
		refused.Detail = string(body) // A proxy may answer with HTML.
	}
	return nil, refused
}

func (c *Client) failOver(ctx context.Context, failed int64) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	c.failovers.CompareAndSwap(failed, failed+1) // Concurrent requests must not skip one server each.
	return sleep(ctx, jitter())
}

// Files

// Read returns a file's content and version. A missing file is a RefusedError with 404.
func (c *Client) Read(ctx context.Context, path string) ([]byte, int64, error) {
	content, header, err := c.retry(ctx, request{method: "GET", target: target("files", path)})
	if err != nil {
		return nil, 0, err
	}
	// The ETag is "7", or W/"7" or "7-gzip" behind a compressing proxy.
	version, err := strconv.ParseInt(digits.FindString(header.Get("ETag")), 10, 64)
	return content, version, err
}

// File is an entry of a listing.
type File struct {
	Path          string
	Version, Size int64
}

// List returns the files with a prefix, and a version after which a watch misses no change.
func (c *Client) List(ctx context.Context, prefix string) (files []File, version int64, err error) {
	query := url.Values{"prefix": {prefix}}
	for {
		body, _, err := c.retry(ctx, request{method: "GET", target: "/files?" + query.Encode()})
		if err != nil {
			return nil, 0, err
		}
		var page struct {
			Files   []File
			Version int64
			Next    string
		}
		if err := json.Unmarshal(body, &page); err != nil {
			return nil, 0, err
		}
		if !query.Has("after") {
			version = page.Version
		}
		files = append(files, page.Files...)
		if page.Next == "" {
			return files, version, nil
		}
		query.Set("after", page.Next)
	}
}

// Update replaces a file's content with the result of edit, which gets nil for a new file and may run again.
func (c *Client) Update(ctx context.Context, path string, edit func(old []byte) ([]byte, error)) error {
	began := time.Now()
	for {
		header := map[string]string{"Expires-In": "keep", "Keep-Attributes": "true"}
		old, version, err := c.Read(ctx, path)
		switch {
		case err == nil:
			header["If-Match"] = fmt.Sprintf(`"%d"`, version)
		case Status(err) == http.StatusNotFound:
			header["If-None-Match"] = "*"
		default:
			return err
		}
		content, err := edit(old)
		if err != nil {
			return err
		}
		_, err = c.change(ctx, request{method: "PUT", target: target("files", path), header: header, body: content})
		// Thanks to the key, 412 means that another writer won, and never that our own first attempt did.
		if Status(err) != http.StatusPreconditionFailed || time.Since(began) > c.Timeout {
			return err
		}
		if err := sleep(ctx, jitter()); err != nil {
			return err
		}
	}
}

// Transactions

// Step is a step of a transaction, such as Step{"do": "incr", "path": "stock", "by": -1}.
// It is a map because a struct with omitempty would drop "version": 0 and "by": 0.
type Step map[string]any

// validate refuses the values that JSON would silently turn into something else.
func (s Step) validate() error {
	for field, value := range s {
		switch value := value.(type) {
		case time.Duration:
			return fmt.Errorf("a step's %s must be a number of seconds, not a time.Duration", field)
		case []byte:
			if field != "base64" {
				return fmt.Errorf(`a step's %s can't be a []byte; put bytes into "base64"`, field)
			}
		case string:
			if !utf8.ValidString(value) {
				return fmt.Errorf(`a step's %s isn't valid UTF-8; put binary content into "base64"`, field)
			}
		}
	}
	return nil
}

// Check requires a file to have a version. With 0, the file must not exist.
func Check(path string, version int64) Step {
	return Step{"do": "check", "path": path, "version": version}
}

// Write creates or replaces a file.
func Write(path string, content []byte) Step {
	return Step{"do": "write", "path": path, "base64": base64.StdEncoding.EncodeToString(content)}
}

// Transaction applies all steps or none, and returns the last version. A failed condition is a RefusedError with 412.
func (c *Client) Transaction(ctx context.Context, steps ...Step) (int64, error) {
	for _, step := range steps {
		if err := step.validate(); err != nil {
			return 0, err
		}
	}
	body, err := json.Marshal(map[string]any{"steps": steps})
	if err != nil {
		return 0, err
	}
	header := map[string]string{"Content-Type": "application/json"}
	reply, err := c.change(ctx, request{method: "POST", target: "/transaction", header: header, body: body})
	if err != nil {
		return 0, err
	}
	var result struct{ Version int64 }
	err = json.Unmarshal(reply, &result)
	return result.Version, err
}

// Locks

// Lock is one acquisition of a lock.
type Lock struct {
	Path  string
	Token int64 // The fencing token, which is higher for each new holder.

	client    *Client
	lease     time.Duration
	renewedAt time.Time // When the last successful renewal was first sent.
}

// WithLock waits for a lock, runs work, and releases the lock. Losing the lock cancels the context of work.
// ErrLockLost doesn't undo the transactions that work has committed, or that were in flight.
func (c *Client) WithLock(ctx context.Context, path string, lease time.Duration, work func(context.Context, *Lock) error) error {
	if lease < time.Second || lease%time.Second != 0 {
		return fmt.Errorf("the lease must be whole seconds, such as 10*time.Second, not %v", lease)
	}
	lock := &Lock{Path: path, client: c, lease: lease}
	if err := lock.acquire(ctx); err != nil {
		return err
	}
	defer lock.release()

	// Renewals outlast ctx, because work may take a while to notice a cancellation.
	renewing, stopRenewing := context.WithCancel(context.Background())
	defer stopRenewing()
	working, stopWork := context.WithCancel(ctx)
	defer stopWork()
	isLost := make(chan bool, 1)
	go func() {
		isLost <- !lock.keep(renewing)
		stopWork()
	}()
	err := work(working, lock)
	stopRenewing()
	if <-isLost && (err == nil || errors.Is(err, context.Canceled)) {
		return ErrLockLost
	}
	return err
}

// Transaction applies steps only if the lock is still held when they commit. Otherwise it returns ErrLockLost.
func (l *Lock) Transaction(ctx context.Context, steps ...Step) (int64, error) {
	version, err := l.client.Transaction(ctx, append([]Step{Check(l.Path, l.Token)}, steps...)...)
	var refused *RefusedError
	if errors.As(err, &refused) && refused.Status == http.StatusPreconditionFailed && refused.Path == l.Path {
		return 0, ErrLockLost
	}
	return version, err
}

func (l *Lock) acquire(ctx context.Context) error {
	holder := []byte(fmt.Sprintf("Go process %d", os.Getpid()))
	// The first request doesn't wait, so that a silent server is skipped quickly.
	for wait := time.Duration(0); ; wait = lockWait {
		query := fmt.Sprintf("&expires_in=%d&wait=%d", l.lease/time.Second, wait/time.Second)
		post := request{method: "POST", target: target("locks", l.Path) + query, body: holder, wait: wait}
		reply, err := l.client.change(ctx, post)
		if Status(err) == http.StatusConflict || (wait > 0 && errors.Is(err, ErrOutcomeUnknown)) {
			continue
		}
		if err != nil {
			return err
		}
		var granted struct{ Token int64 }
		if err := json.Unmarshal(reply, &granted); err != nil {
			return err
		}
		l.Token = granted.Token
		// The lease began at an unknown moment of the wait, so start it again.
		if l.renew(ctx, time.Now().Add(l.lease)) {
			return nil
		}
		l.release()
	}
}

// keep renews the lease until ctx is done, and reports whether the lock was held all that time.
func (l *Lock) keep(ctx context.Context) bool {
	for {
		due := l.renewedAt.Add(l.lease / renewalsPerLease)
		expiry := l.renewedAt.Add(l.lease)
		if sleep(ctx, time.Until(due)) != nil || !l.renew(ctx, expiry) {
			return ctx.Err() != nil && time.Now().Before(expiry)
		}
	}
}

// renew and release need no key, because they can't affect a later holder.
func (l *Lock) renew(ctx context.Context, deadline time.Time) bool {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	query := fmt.Sprintf("&token=%d&expires_in=%d", l.Token, l.lease/time.Second)
	for {
		sentAt := time.Now()
		_, _, err := l.client.retry(ctx, request{method: "PATCH", target: target("locks", l.Path) + query})
		if err == nil {
			l.renewedAt = sentAt
		}
		if !errors.Is(err, ErrOutcomeUnknown) { // A lease can be longer than the client's timeout.
			return err == nil
		}
	}
}

func (l *Lock) release() {
	ctx, cancel := context.WithTimeout(context.Background(), l.lease)
	defer cancel()
	query := fmt.Sprintf("&token=%d", l.Token)
	// If this fails, the lock expires by itself.
	_, _, _ = l.client.retry(ctx, request{method: "DELETE", target: target("locks", l.Path) + query})
}

// Watches

// Change is an event of a watch. What is "write", "append", "delete" or "expire".
type Change struct {
	What, Path    string
	Version, Size int64
}

// Watch calls handle for each change after a version, once and in order, until handle returns false or ctx is done.
// A RefusedError with 410 means that the history lacks that version, as in a new cluster: list the files again.
func (c *Client) Watch(ctx context.Context, prefix string, after int64, handle func(Change) bool) error {
	lastID := strconv.FormatInt(after, 10)
	for {
		server := c.failovers.Load()
		if err := c.follow(ctx, server, prefix, &lastID, handle); err == nil || isFinal(err) {
			return err
		}
		if err := c.failOver(ctx, server); err != nil {
			return err
		}
	}
}

// follow handles the complete events of one connection, and fails if the server falls silent.
func (c *Client) follow(ctx context.Context, server int64, prefix string, lastID *string, handle func(Change) bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(watchSilence, cancel)
	defer watchdog.Stop()
	header := map[string]string{"Last-Event-ID": *lastID}
	response, err := c.open(ctx, server, request{method: "GET", target: "/watch?prefix=" + url.QueryEscape(prefix), header: header})
	if err != nil {
		return err
	}
	defer response.Body.Close()
	lines := bufio.NewReader(response.Body)
	for {
		event, err := readEvent(lines)
		if err != nil {
			return err
		}
		watchdog.Stop() // A slow handler isn't a silent server.
		if data, ok := event["data"]; ok {
			var change Change
			if err := json.Unmarshal([]byte(data), &change); err != nil {
				return err
			}
			if !handle(change) {
				return nil
			}
		}
		if id, ok := event["id"]; ok { // The id advances even while the prefix is quiet.
			*lastID = id
		}
		watchdog.Reset(watchSilence)
	}
}

func readEvent(lines *bufio.Reader) (map[string]string, error) {
	event := map[string]string{}
	for {
		line, err := lines.ReadString('\n')
		if err != nil || line == "\n" {
			return event, err
		}
		field, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		event[field] = value
	}
}

// target puts the path into the query, where no proxy rewrites ".." or "//".
func target(route, path string) string {
	return "/" + route + "/?name=" + url.QueryEscape(path)
}

func isFinal(err error) bool {
	return Status(err) != 0 && !retriedStatuses[Status(err)]
}

// jitter returns up to a quarter of a second, so that clients don't retry in step.
func jitter() time.Duration {
	return time.Duration(randomBytes(1)[0]) * time.Millisecond
}

func randomBytes(count int) []byte {
	random := make([]byte, count)
	if _, err := rand.Read(random); err != nil {
		panic(err)
	}
	return random
}

func sleep(ctx context.Context, duration time.Duration) error {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err()
}
