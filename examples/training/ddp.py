"""An ordinary PyTorch script for `torchrun`, which fits a sine: `meshwit train ddp.py`."""

import os
import sys

import torch
import torch.distributed.nn  # if first imported after the group is created, it holds the group forever
from torch import distributed, nn

steps = int(sys.argv[1]) if len(sys.argv) > 1 else 200
distributed.init_process_group("gloo")
rank, size = distributed.get_rank(), distributed.get_world_size()
torch.manual_seed(0)
network, done = nn.Sequential(nn.Linear(1, 32), nn.Tanh(), nn.Linear(32, 1)), 0
if os.path.exists("checkpoint.pt"):
    done, weights = torch.load("checkpoint.pt")
    network.load_state_dict(weights)
model = nn.parallel.DistributedDataParallel(network)
optimizer = torch.optim.SGD(model.parameters(), lr=0.05)
x = torch.linspace(-3, 3, 600)[rank::size, None]

for step in range(done + 1, steps + 1):
    optimizer.zero_grad()
    loss = nn.functional.mse_loss(model(x), x.sin())
    loss.backward()
    optimizer.step()
    if rank == 0 and step % 100 == 0:
        torch.save((step, network.state_dict()), "checkpoint.new")
        os.replace("checkpoint.new", "checkpoint.pt")
        print(f"step {step} with {size} processes: loss {loss.item():.5f}")
distributed.barrier()
# The group's threads end with its last reference. If they outlive the script, they can abort Python's exit.
del model
distributed.destroy_process_group()
