// kload sends one kind of request to a Kubernetes API server as fast as it responds. Without -client-go it decodes no
// response, so that the client takes little of the CPU time that it shares with the server. bench/rates.py builds and runs it.
//
//	kload -server URL -pki DIR [flags] create|bind|custom|get|list|patch|lease|watch
//
// After its preparation it prints "ready" and waits for a line. After the work it prints the result as JSON, and waits for
// the end of its input. So the caller can read the CPU time of the work alone. Any failed request ends it.
package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	connections = 4
	podsInUse   = 1000 // get and patch use the first of the created pods
	jsonType    = "application/json"
)

var (
	server    = flag.String("server", "", "URL of the API server")
	pki       = flag.String("pki", "", "directory with ca.crt, admin.crt and admin.key")
	namespace = flag.String("namespace", "", "an existing namespace")
	pod       = flag.String("pod", "", "create: a pod as JSON, with NAME in place of its name")
	prefix    = flag.String("prefix", "p", "start of the names of pods and Leases")
	requests  = flag.Int("requests", 1000, "number of requests; watch: of created objects")
	inFlight  = flag.Int("in-flight", 32, "requests in progress at once")
	watchers  = flag.Int("watchers", 200, "watch: number of watches")
	clientGo  = flag.Bool("client-go", false, "create, patch, lease: use the typed clients of client-go")

	clients   [connections]*http.Client
	reopened  atomic.Int64    // watches that the server closed
	latencies []time.Duration // of the operations of the last call of inWorkers
)

// A workload prepares, and returns the measured work. That returns the number of requests, items or events.
var workloads = map[string]func() func() int{
	"create": create, "custom": custom, "get": get, "list": list, "patch": patch, "lease": lease, "watch": watch,
	"bind": bind,
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	if *clientGo {
		workloads = typedWorkloads
	}
	prepare, known := workloads[flag.Arg(0)]
	if !known {
		log.Fatalf("error: unknown workload %q", flag.Arg(0))
	}
	connect()
	work := prepare()
	input := bufio.NewReader(os.Stdin)
	fmt.Println("ready")
	must(input.ReadString('\n'))
	began := time.Now()
	count := work()
	result := map[string]any{"count": count, "seconds": time.Since(began).Seconds(), "reopened": reopened.Load()}
	slices.Sort(latencies)
	result["median_seconds"] = latencies[len(latencies)/2].Seconds()
	fmt.Println(string(must(json.Marshal(result))))
	must(io.Copy(io.Discard, input))
}

func check(err error) {
	if err != nil {
		log.Fatalf("error: %v", err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func connect() {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(filepath.Join(*pki, "ca.crt"))))
	admin := must(tls.LoadX509KeyPair(filepath.Join(*pki, "admin.crt"), filepath.Join(*pki, "admin.key")))
	for i := range clients {
		config := &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{admin}}
		// kube-apiserver would compress large lists, which knarr does not.
		transport := &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true, DisableCompression: true}
		clients[i] = &http.Client{Transport: transport}
		call(i, new(bytes.Buffer), "GET", "/version", "", "")
	}
}

// open sends a request on the worker's connection, and returns the body of its response.
func open(worker int, method, path, contentType, body string) io.ReadCloser {
	request := must(http.NewRequest(method, *server+path, strings.NewReader(body)))
	request.Header.Set("Accept", jsonType)
	if contentType != "" {
		request.Header.Set("Content-Type", contentType)
	}
	response := must(clients[worker%connections].Do(request))
	if response.StatusCode >= 300 {
		log.Fatalf("error: %s %s: %s: %s", method, path, response.Status, must(io.ReadAll(response.Body)))
	}
	return response.Body
}

// call is open, and reads the whole response into the buffer.
func call(worker int, buffer *bytes.Buffer, method, path, contentType, body string) []byte {
	response := open(worker, method, path, contentType, body)
	defer response.Close()
	buffer.Reset()
	must(buffer.ReadFrom(response))
	return buffer.Bytes()
}

// A caller sends a request. Its response is valid until the next call.
type caller func(method, path, contentType, body string) []byte

// inWorkers runs the operations 0 to count-1, and returns count.
func inWorkers(count int, operation func(worker, number int)) int {
	latencies = make([]time.Duration, count)
	var next atomic.Int64
	var workers sync.WaitGroup
	for worker := range *inFlight {
		workers.Go(func() {
			for number := int(next.Add(1)) - 1; number < count; number = int(next.Add(1)) - 1 {
				began := time.Now()
				operation(worker, number)
				latencies[number] = time.Since(began)
			}
		})
	}
	workers.Wait()
	return count
}

// parallel is inWorkers for operations that send raw requests.
func parallel(count int, operation func(number int, send caller)) int {
	buffers := make([]bytes.Buffer, *inFlight)
	return inWorkers(count, func(worker, number int) {
		operation(number, func(method, path, contentType, body string) []byte {
			return call(worker, &buffers[worker], method, path, contentType, body)
		})
	})
}

func repeated(operation func(number int, send caller)) func() int {
	return func() int { return parallel(*requests, operation) }
}

func corePath(resource string) string { return "/api/v1/namespaces/" + *namespace + "/" + resource }

func podName(number int) string { return fmt.Sprintf("%s-%06d", *prefix, number) }

// resourceVersion returns the first one in a JSON text.
func resourceVersion(text []byte) string {
	_, rest, _ := bytes.Cut(text, []byte(`"resourceVersion":"`))
	version, _, _ := bytes.Cut(rest, []byte(`"`))
	return string(version)
}

func create() func() int {
	return repeated(func(number int, send caller) {
		send("POST", corePath("pods"), jsonType, strings.ReplaceAll(*pod, "NAME", podName(number)))
	})
}

func get() func() int {
	return repeated(func(number int, send caller) { send("GET", corePath("pods/"+podName(number%podsInUse)), "", "") })
}

// bind assigns the created pods to a new node in a zone.
func bind() func() int {
	node := fmt.Sprint("n-", time.Now().UnixNano())
	call(0, new(bytes.Buffer), "POST", "/api/v1/nodes", jsonType, fmt.Sprintf(`{"apiVersion":"v1","kind":"Node",`+
		`"metadata":{"name":%q,"labels":{"topology.kubernetes.io/zone":"a"}}}`, node))
	return repeated(func(number int, send caller) {
		send("POST", corePath("pods/"+podName(number)+"/binding"), jsonType, fmt.Sprintf(
			`{"apiVersion":"v1","kind":"Binding","metadata":{"name":%q},"target":{"kind":"Node","name":%q}}`,
			podName(number), node))
	})
}

func list() func() int {
	var items atomic.Int64
	return func() int {
		parallel(*requests, func(_ int, send caller) {
			response := send("GET", corePath("pods?resourceVersion=0"), "", "")
			items.Add(int64(bytes.Count(response, []byte(`"uid":`)))) // a pod without owners has one
		})
		return int(items.Load())
	}
}

// statusPatch differs from the patches of earlier runs, because a patch that changes nothing is not written.
func statusPatch(number int) string {
	return fmt.Sprintf(`{"status":{"phase":"Running","message":"m%d-%d"}}`, os.Getpid(), number)
}

func patch() func() int {
	return repeated(func(number int, send caller) {
		path := corePath("pods/" + podName(number%podsInUse) + "/status")
		send("PATCH", path, "application/strategic-merge-patch+json", statusPatch(number))
	})
}

func leaseName(index int) string { return fmt.Sprintf("%s-%d", *prefix, index) }

// leasesInUse is such that each Lease is renewed four times.
func leasesInUse() int { return max(*requests/4, 1) }

func lease() func() int {
	path := "/apis/coordination.k8s.io/v1/namespaces/" + *namespace + "/leases"
	versions := make([]string, leasesInUse())
	locks := make([]sync.Mutex, len(versions))
	renewed := func(index int) string {
		return fmt.Sprintf(`{"apiVersion":"coordination.k8s.io/v1","kind":"Lease",`+
			`"metadata":{"name":%q,"resourceVersion":%q},`+
			`"spec":{"holderIdentity":"h","leaseDurationSeconds":40,"renewTime":%q}}`,
			leaseName(index), versions[index], time.Now().UTC().Format("2006-01-02T15:04:05.000000Z"))
	}
	parallel(len(versions), func(index int, send caller) {
		versions[index] = resourceVersion(send("POST", path, jsonType, renewed(index)))
	})
	return repeated(func(number int, send caller) {
		index := number % len(versions)
		locks[index].Lock()
		defer locks[index].Unlock()
		versions[index] = resourceVersion(send("PUT", path+"/"+leaseName(index), jsonType, renewed(index)))
	})
}

func watch() func() int {
	run := fmt.Sprint(time.Now().UnixNano()) // the watches see only the objects of this run
	path := corePath("configmaps?labelSelector=run%3D" + run)
	start := resourceVersion(call(0, new(bytes.Buffer), "GET", path, "", ""))
	var watching sync.WaitGroup
	for worker := range *watchers {
		from := func(version string) io.ReadCloser {
			return open(worker, "GET", path+"&watch=1&resourceVersion="+version, "", "")
		}
		stream := from(start)
		watching.Add(1)
		go func() {
			defer watching.Done()
			receive(stream, start, from)
		}()
	}
	return func() int {
		parallel(*requests, func(number int, send caller) {
			send("POST", corePath("configmaps"), jsonType, fmt.Sprintf(`{"apiVersion":"v1","kind":"ConfigMap",`+
				`"metadata":{"name":"w-%s-%d","labels":{"run":%q}},"data":{"key":"value"}}`, run, number, run))
		})
		watching.Wait()
		return *requests * *watchers
	}
}

// receive reads one event for each created object. If the server closes the watch, it resumes after the last event.
func receive(stream io.ReadCloser, version string, from func(version string) io.ReadCloser) {
	lines := bufio.NewReaderSize(stream, 64<<10)
	for events := 0; events < *requests; {
		line, err := lines.ReadSlice('\n')
		switch {
		case err != nil:
			reopened.Add(1)
			stream.Close()
			stream = from(version)
			lines.Reset(stream)
		case bytes.HasPrefix(line, []byte(`{"type":"ADDED"`)):
			version = resourceVersion(line)
			events++
		default:
			log.Fatalf("error: unexpected event: %s", line)
		}
	}
}
