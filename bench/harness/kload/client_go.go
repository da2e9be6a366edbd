// The workloads of -client-go. They use the typed clients with their defaults, as kubelets and controllers do, so
// objects travel as protobuf and every response is decoded.

package main

import (
	"context"
	"encoding/json"
	"strings"
	"sync"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	coordination "k8s.io/client-go/kubernetes/typed/coordination/v1"
	core "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
)

var typedWorkloads = map[string]func() func() int{"create": typedCreate, "patch": typedPatch, "lease": typedLease}

func unthrottled() *rest.Config {
	return &rest.Config{Host: *server, QPS: -1, UserAgent: "kload"}
}

func podClients() (pods [connections]core.PodInterface) {
	for i := range pods {
		pods[i] = must(core.NewForConfigAndClient(unthrottled(), clients[i])).Pods(*namespace)
	}
	return pods
}

func typedCreate() func() int {
	pods := podClients()
	objects := make([]corev1.Pod, *requests)
	for number := range objects {
		check(json.Unmarshal([]byte(strings.ReplaceAll(*pod, "NAME", podName(number))), &objects[number]))
	}
	return func() int {
		return inWorkers(*requests, func(worker, number int) {
			must(pods[worker%connections].Create(context.Background(), &objects[number], metav1.CreateOptions{}))
		})
	}
}

func typedPatch() func() int {
	pods := podClients()
	return func() int {
		return inWorkers(*requests, func(worker, number int) {
			must(pods[worker%connections].Patch(context.Background(), podName(number%podsInUse),
				types.StrategicMergePatchType, []byte(statusPatch(number)), metav1.PatchOptions{}, "status"))
		})
	}
}

func typedLease() func() int {
	var leases [connections]coordination.LeaseInterface
	for i := range leases {
		leases[i] = must(coordination.NewForConfigAndClient(unthrottled(), clients[i])).Leases(*namespace)
	}
	objects := make([]*coordinationv1.Lease, leasesInUse())
	locks := make([]sync.Mutex, len(objects))
	holder, seconds := "h", int32(40)
	inWorkers(len(objects), func(worker, index int) {
		now := metav1.NowMicro()
		spec := coordinationv1.LeaseSpec{HolderIdentity: &holder, LeaseDurationSeconds: &seconds, RenewTime: &now}
		object := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: leaseName(index)}, Spec: spec}
		objects[index] = must(leases[worker%connections].Create(context.Background(), object, metav1.CreateOptions{}))
	})
	return func() int {
		return inWorkers(*requests, func(worker, number int) {
			index := number % len(objects)
			locks[index].Lock()
			defer locks[index].Unlock()
			now := metav1.NowMicro()
			objects[index].Spec.RenewTime = &now
			objects[index] = must(leases[worker%connections].Update(context.Background(), objects[index], metav1.UpdateOptions{}))
		})
	}
}
