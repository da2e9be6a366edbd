// The workload "custom": creates of a custom resource whose CRD has ten CEL rules.

package main

import (
	"bytes"
	"fmt"
	"log"
	"time"
)

const (
	crdPath = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	crd     = `{"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition",
"metadata":{"name":"sites.bench.knarr.dev"},
"spec":{"group":"bench.knarr.dev","scope":"Namespaced","names":{"plural":"sites","kind":"Site"},
"versions":[{"name":"v1","served":true,"storage":true,"schema":{"openAPIV3Schema":{"type":"object","properties":{
"spec":{"type":"object",
 "properties":{
  "min":{"type":"integer"},"replicas":{"type":"integer"},"max":{"type":"integer"},
  "host":{"type":"string","maxLength":253},"image":{"type":"string","maxLength":253},
  "timeout":{"type":"string","maxLength":16},"tls":{"type":"boolean"},"secret":{"type":"string","maxLength":253},
  "ports":{"type":"array","maxItems":16,"items":{"type":"object",
   "properties":{"name":{"type":"string","maxLength":15},"port":{"type":"integer"}}}}},
 "x-kubernetes-validations":[
  {"rule":"self.min <= self.replicas"},
  {"rule":"self.replicas <= self.max"},
  {"rule":"self.host.matches('^[a-z0-9.-]+$')"},
  {"rule":"self.host.endsWith('.example')"},
  {"rule":"!self.image.endsWith(':latest')"},
  {"rule":"duration(self.timeout) <= duration('5m')"},
  {"rule":"!self.tls || has(self.secret)"},
  {"rule":"size(self.ports) > 0"},
  {"rule":"self.ports.all(p, p.port > 0 && p.port < 65536)"},
  {"rule":"self.ports.all(p, self.ports.exists_one(q, q.name == p.name))"}]}}}}}]}}`
	site = `{"apiVersion":"bench.knarr.dev/v1","kind":"Site","metadata":{"name":%q},
"spec":{"min":1,"replicas":3,"max":5,"host":"shop.example","image":"shop:1.2","timeout":"30s","tls":true,"secret":"shop",
"ports":[{"name":"http","port":80},{"name":"https","port":443},{"name":"metrics","port":9090}]}}`
	// kube-apiserver delays each create by two seconds while its CRD is that young.
	crdAge = 3 * time.Second
)

func custom() func() int {
	var buffer bytes.Buffer
	call(0, &buffer, "POST", crdPath, jsonType, crd)
	for tries := 0; !bytes.Contains(buffer.Bytes(), []byte(`"InitialNamesAccepted"`)); tries++ {
		if tries == 600 {
			log.Fatalf("error: the CRD is not established: %s", &buffer)
		}
		time.Sleep(100 * time.Millisecond)
		call(0, &buffer, "GET", crdPath+"/sites.bench.knarr.dev", "", "")
	}
	time.Sleep(crdAge)
	path := "/apis/bench.knarr.dev/v1/namespaces/" + *namespace + "/sites"
	return repeated(func(number int, send caller) { send("POST", path, jsonType, fmt.Sprintf(site, podName(number))) })
}
