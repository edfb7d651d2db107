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
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"
)

const (
	firstAttempt     = 2 * time.Second
	defaultTimeout   = 30 * time.Second
	maxTimeout       = 30 * time.Minute // The cluster forgets a key after an hour, so retries must stop well before.
	lockWait         = 50 * time.Second // Many proxies give up after a minute.
	lockCleanup      = 3 * time.Second  // How long to try to learn the outcome of an interrupted wait.
	watchSilence     = 20 * time.Second // A working server sends something every 15 seconds.
	renewalsPerLease = 5
	tlsAttempts      = 5 // One URL can lead to several servers, of which only one may be misconfigured.
)

var (
	// ErrOutcomeUnknown means that a change may or may not have been applied. So does a context's error.
	ErrOutcomeUnknown = errors.New("no server answered in time")
	// ErrLockLost means that somebody else may hold the lock by now.
	ErrLockLost = errors.New("the lock was lost")

	retriedStatuses = map[int]bool{307: true, 408: true, 502: true, 503: true, 504: true}
	stepsForLocks   = map[string]bool{"check": true, "delete": true, "touch": true} // The others would store data.
	digits          = regexp.MustCompile(`\d+`)
	// The types of these errors depend on the platform and on Go's version.
	tlsMismatch = regexp.MustCompile(`x509: |remote error: tls: .*certificate|HTTP response to HTTPS|not look like a TLS`)
	tlsDates    = regexp.MustCompile(`certificate (has|is) expired|expired certificate`)

	transport      http.RoundTripper // All clients share their connections.
	setUpTransport sync.Once
)

// RefusedError is an error response of the cluster.
type RefusedError struct {
	Status int
	Detail string
	Path   string // The file whose condition failed in a transaction.

	isForeign bool // A proxy or another port sent the response.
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
	Timeout     time.Duration // How long to retry a request. A context's deadline replaces the default, 30 s.
	HTTP        *http.Client

	servers   []string
	failovers atomic.Int64 // Selects the current server.
	heldLocks sync.Map     // The keys are their paths.
}

// New returns a client for URLs such as "http://localhost:8180".
func New(servers ...string) (*Client, error) {
	if len(servers) == 0 {
		return nil, errors.New("pass at least one server's URL")
	}
	for _, server := range servers {
		parsed, err := url.Parse(server)
		hidesPaths := strings.ContainsAny(server, "?#") // A query or fragment would swallow each request's path.
		if err != nil || hidesPaths || parsed.Host == "" || (parsed.Scheme != "http" && parsed.Scheme != "https") {
			return nil, fmt.Errorf("%q isn't a URL such as http://localhost:8180", server)
		}
	}
	setUpTransport.Do(func() {
		if standard, ok := http.DefaultTransport.(*http.Transport); ok {
			pooled := standard.Clone()
			pooled.MaxIdleConnsPerHost = 100 // With the default of 2, most requests of a burst would connect again.
			transport = pooled
		}
	})
	// Fail over instead of following a redirect, for which Go would drop the credentials.
	stay := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	web := &http.Client{Transport: transport, CheckRedirect: stay}
	return &Client{Timeout: defaultTimeout, HTTP: web, servers: servers}, nil
}

// Failover

type request struct {
	method, target string
	header         map[string]string
	body           []byte
	key            string
	wait           time.Duration // How long the server may hold the request on purpose.
}

type outcome struct {
	server int64
	body   []byte
	header http.Header
	err    error
}

// change sends all attempts with the same key, so the cluster applies at most one of them.
func (c *Client) change(ctx context.Context, r request) ([]byte, error) {
	r.key = newKey()
	body, _, err := c.retry(ctx, r)
	return body, err
}

// retry sends a request that is safe to repeat, until a server answers. A slow attempt continues beside the next one,
// so that it can use all the time that is left.
func (c *Client) retry(ctx context.Context, r request) ([]byte, http.Header, error) {
	began, timeout := time.Now(), c.timeout(ctx, r.wait)
	limit := timeout
	if limit < firstAttempt { // A short Timeout prevents retries, but doesn't interrupt the first attempt.
		limit = firstAttempt
	}
	attempts, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	patience := firstAttempt
	if deadline, _ := attempts.Deadline(); time.Until(deadline)/4 < patience {
		patience = time.Until(deadline) / 4 // Leave time for other servers.
	}
	outcomes := make(chan outcome)
	mismatches := make([]int, len(c.servers))
	inDoubt := 0 // How many attempts may have reached a server.
	cause := errors.New("the servers are silent")
	for attempts.Err() == nil {
		server := c.failovers.Load()
		inDoubt++
		go func() {
			select {
			case outcomes <- c.attempt(attempts, server, r):
			case <-attempts.Done():
			}
		}()
		select {
		case got := <-outcomes:
			if got.err == nil || isFinal(got.err) {
				c.failovers.Store(got.server) // A slow server is better than a silent one after it.
				return got.body, got.header, got.err
			}
			cause = got.err
			if r.wait > 0 {
				cause = expiryAsOutage(cause)
			}
			if isTLSMismatch(cause) {
				inDoubt--
			}
			if err := c.checkTLS(mismatches, got.server, cause); err != nil {
				if inDoubt > 0 {
					err = fmt.Errorf("%w: %v", ErrOutcomeUnknown, err)
				}
				return nil, nil, err
			}
			c.failOver(attempts, got.server, cause)
			if time.Since(began) > timeout {
				cancel()
			}
		case <-time.After(r.wait + patience):
			patience *= 2 // The whole cluster may just be slow.
			c.failovers.CompareAndSwap(server, server+1)
		case <-attempts.Done():
		}
	}
	if ctx.Err() != nil {
		return nil, nil, ctx.Err()
	}
	return nil, nil, fmt.Errorf("%w: %v", ErrOutcomeUnknown, cause)
}

// timeout returns how long to retry, unless ctx ends sooner. A wait for a lock outlasts an outage.
func (c *Client) timeout(ctx context.Context, wait time.Duration) time.Duration {
	_, hasDeadline := ctx.Deadline()
	if wait > 0 || c.Timeout > maxTimeout || (hasDeadline && c.Timeout == defaultTimeout) {
		return maxTimeout
	}
	return c.Timeout
}

func (c *Client) attempt(ctx context.Context, server int64, r request) outcome {
	response, err := c.open(ctx, server, r)
	if err != nil {
		return outcome{server: server, err: err}
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return outcome{server, body, response.Header, err}
}

// open returns a successful response, whose body the caller must close.
func (c *Client) open(ctx context.Context, server int64, r request) (*http.Response, error) {
	if c.Token != "" && c.User == "" { // The request would be anonymous.
		return nil, &RefusedError{Status: http.StatusUnauthorized, Detail: "a token needs its user: set User too"}
	}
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
	isProblem := strings.HasPrefix(response.Header.Get("Content-Type"), "application/problem+json")
	refused := &RefusedError{Status: response.StatusCode, isForeign: !isProblem}
	if json.Unmarshal(body, refused) != nil {
		refused.Detail = string(body) // A proxy may answer with HTML.
	}
	return nil, refused
}

func (c *Client) failOver(ctx context.Context, failed int64, cause error) {
	if ctx.Err() != nil {
		return
	}
	c.failovers.CompareAndSwap(failed, failed+1) // Concurrent requests must not skip one server each.
	if !isTLSMismatch(cause) {
		_ = sleep(ctx, jitter())
	}
}

// checkTLS counts each server's consecutive TLS mismatches, and returns an error once every server has had enough.
func (c *Client) checkTLS(mismatches []int, server int64, err error) error {
	index := server % int64(len(c.servers))
	if isTLSMismatch(err) {
		mismatches[index]++
	} else {
		mismatches[index] = 0
	}
	for _, count := range mismatches {
		if count < tlsAttempts {
			return nil
		}
	}
	return fmt.Errorf("%w; check the URLs, and that SSL_CERT_FILE names the cluster's CA", err)
}

// Files

// Read returns a file's content and version. A missing file is a RefusedError with 404.
func (c *Client) Read(ctx context.Context, path string) ([]byte, int64, error) {
	content, header, err := c.retry(ctx, request{method: "GET", target: target("files", path)})
	var refused *RefusedError
	if errors.As(err, &refused) && refused.Status == http.StatusNotFound && refused.isForeign {
		return nil, 0, fmt.Errorf("the 404 for %s isn't from Quintet's HTTP port; check the URLs, and any proxy's routes", path)
	}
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
	if err := c.refuseHeldLock(path); err != nil {
		return err
	}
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
		if Status(err) != http.StatusPreconditionFailed || time.Since(began) > c.timeout(ctx, 0) {
			return err
		}
		if err := sleep(ctx, jitter()); err != nil {
			return err
		}
	}
}

// refuseHeldLock keeps data out of a lock's file, where it would expire with the lease or keep the lock taken for ever.
func (c *Client) refuseHeldLock(path string) error {
	if _, isHeld := c.heldLocks.Load(path); isHeld {
		return fmt.Errorf("%s is the file of a held lock, so it can't store data; lock %[1]s.lock instead", path)
	}
	return nil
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

// destination returns the path at which the step stores data, or "".
func (s Step) destination() string {
	if stepsForLocks[fmt.Sprint(s["do"])] {
		return ""
	}
	if to, ok := s["to"]; ok {
		return fmt.Sprint(to)
	}
	return fmt.Sprint(s["path"])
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
		if err := c.refuseHeldLock(step.destination()); err != nil {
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
	renewedAt time.Time // When the acquisition or the last successful renewal was first sent.
}

// WithLock waits for a lock, runs work, and releases the lock. Losing the lock cancels the context of work.
// If the lock is granted just as ctx reaches its deadline, work still runs. After a cancellation, it doesn't.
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
	c.heldLocks.Store(path, true)
	defer c.heldLocks.Delete(path)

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
	// The first request doesn't wait, so that a silent server is skipped quickly.
	for wait := time.Duration(0); ctx.Err() == nil; wait = lockWait {
		sentAt := time.Now()
		got := l.request(ctx, wait)
		isOutage := wait > 0 && errors.Is(got.err, ErrOutcomeUnknown)
		if Status(got.err) == http.StatusConflict || isOutage {
			continue
		}
		if got.err != nil {
			return got.err
		}
		l.Token = got.token
		// The first waiter of a busy lock is always close to its deadline, so releasing then would waste many turns.
		if ctx.Err() != context.Canceled && l.start(ctx, sentAt) {
			return nil
		}
		l.release()
	}
	return ctx.Err()
}

// start reports whether enough of the lease is left. It began at an unknown moment after sentAt, so a long wait needs
// a renewal first.
func (l *Lock) start(ctx context.Context, sentAt time.Time) bool {
	l.renewedAt = sentAt
	if time.Since(sentAt) < l.lease/2 || l.renew(ctx, time.Now().Add(l.lease)) {
		return true
	}
	return ctx.Err() == context.DeadlineExceeded && l.renew(context.Background(), time.Now().Add(lockCleanup))
}

// answer is the result of asking for a lock.
type answer struct {
	token int64
	err   error
}

func (a answer) isDefinite() bool { return a.err == nil || Status(a.err) == http.StatusConflict }

// request asks for the lock. If ctx ends or the reply is lost, it still finds out whether the lock was granted.
func (l *Lock) request(ctx context.Context, wait time.Duration) answer {
	parent := ctx
	if wait > 0 { // Stay connected after ctx ends, because that is the fastest way to receive a last-moment grant.
		parent = context.Background()
	}
	asking, stopAsking := context.WithCancel(parent)
	defer stopAsking()
	key := newKey()
	original, settled := make(chan answer, 1), make(chan answer, 1)
	go func() { original <- l.post(asking, key, wait) }()
	var got answer
	select {
	case got = <-original:
	case <-ctx.Done():
		got.err = ctx.Err()
	}
	isInDoubt := ctx.Err() != nil || errors.Is(got.err, ErrOutcomeUnknown)
	if got.isDefinite() || !isInDoubt {
		return got
	}

	go func() { settled <- l.settle(key, wait) }()
	var late answer
	select {
	case late = <-settled:
	case late = <-original:
		if !late.isDefinite() {
			late = <-settled
		}
	}
	if late.isDefinite() {
		return late
	}
	return got
}

// settle ends a request that is in doubt. A request that doesn't wait uses up the key, so the original can't succeed
// later. After 422, the original has finished already, and a repetition gets its response.
func (l *Lock) settle(key string, wait time.Duration) answer {
	ctx, cancel := context.WithTimeout(context.Background(), lockCleanup)
	defer cancel()
	if got := l.post(ctx, key, 0); Status(got.err) != http.StatusUnprocessableEntity {
		return got
	}
	return l.post(ctx, key, wait)
}

func (l *Lock) post(ctx context.Context, key string, wait time.Duration) answer {
	holder := []byte(fmt.Sprintf("Go process %d", os.Getpid()))
	query := fmt.Sprintf("&expires_in=%d&wait=%d", l.lease/time.Second, wait/time.Second)
	post := request{method: "POST", target: target("locks", l.Path) + query, body: holder, key: key, wait: wait}
	reply, _, err := l.client.retry(ctx, post)
	if err != nil {
		return answer{err: err}
	}
	var granted struct{ Token int64 }
	err = json.Unmarshal(reply, &granted)
	return answer{granted.Token, err}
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
		// A lease can outlast both the client's timeout and a problem with TLS.
		if err == nil || isFinal(err) || sleep(ctx, jitter()) != nil {
			return err == nil
		}
	}
}

func (l *Lock) release() {
	limit := l.lease
	if limit > defaultTimeout {
		limit = defaultTimeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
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
	position := cursor{lastID: strconv.FormatInt(after, 10), patience: firstAttempt}
	mismatches := make([]int, len(c.servers))
	for ctx.Err() == nil {
		server := c.failovers.Load()
		err := c.follow(ctx, server, prefix, &position, handle)
		if err == nil || isFinal(err) {
			return err
		}
		if position.hasConnected {
			err = expiryAsOutage(err)
		}
		if err := c.checkTLS(mismatches, server, err); err != nil {
			return err
		}
		c.failOver(ctx, server, err)
	}
	return ctx.Err()
}

// cursor is what a watch remembers between its connections.
type cursor struct {
	lastID       string
	hasConnected bool
	patience     time.Duration // How long to wait for the response's headers.
}

// follow handles the complete events of one connection, and fails if the server falls silent.
func (c *Client) follow(ctx context.Context, server int64, prefix string, position *cursor, handle func(Change) bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(position.patience, cancel)
	defer watchdog.Stop()
	header := map[string]string{"Last-Event-ID": position.lastID}
	response, err := c.open(ctx, server, request{method: "GET", target: "/watch?prefix=" + url.QueryEscape(prefix), header: header})
	if err != nil {
		if ctx.Err() != nil && position.patience < watchSilence {
			position.patience *= 2 // The whole cluster may just be slow.
		}
		return err
	}
	defer response.Body.Close()
	watchdog.Reset(watchSilence)
	position.hasConnected = true
	position.patience = firstAttempt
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
			position.lastID = id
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

func isTLSMismatch(err error) bool {
	return Status(err) == 0 && tlsMismatch.MatchString(err.Error())
}

// expiryAsOutage lets a running watch or wait outlast an expired certificate, which a routine renewal cures.
func expiryAsOutage(err error) error {
	if tlsDates.MatchString(err.Error()) {
		return errors.New("a certificate has expired or isn't valid yet")
	}
	return err
}

func newKey() string {
	return hex.EncodeToString(randomBytes(16))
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
