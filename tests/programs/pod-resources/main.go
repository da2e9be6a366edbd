// Prints the responses of a node's pod-resources socket as JSON lines, through Kubernetes' own client.
//
// usage: pod-resources SOCKET NAMESPACE POD
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	v1 "k8s.io/kubelet/pkg/apis/podresources/v1"
	"k8s.io/kubelet/pkg/apis/podresources/v1alpha1"
)

func show(response any, err error) {
	if err != nil {
		response = err.Error()
	}
	if err := json.NewEncoder(os.Stdout).Encode(response); err != nil {
		log.Fatal(err)
	}
}

func main() {
	connection, err := grpc.NewClient("unix://"+os.Args[1], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client := v1.NewPodResourcesListerClient(connection)
	show(client.List(ctx, &v1.ListPodResourcesRequest{}))
	show(client.GetAllocatableResources(ctx, &v1.AllocatableResourcesRequest{}))
	show(client.Get(ctx, &v1.GetPodResourcesRequest{PodNamespace: os.Args[2], PodName: os.Args[3]}))
	show(v1alpha1.NewPodResourcesListerClient(connection).List(ctx, &v1alpha1.ListPodResourcesRequest{}))
}
