"""Evolves a string of ones, with classes that DEAP's `creator` makes at run time."""

import random
from multiprocessing import Pool

from deap import algorithms, base, creator, tools

creator.create("FitnessMax", base.Fitness, weights=(1.0,))
creator.create("Individual", list, fitness=creator.FitnessMax)


def count_ones(individual):
    assert isinstance(individual, creator.Individual)
    return (sum(individual),)


toolbox = base.Toolbox()
toolbox.register("bit", random.randint, 0, 1)
toolbox.register("individual", tools.initRepeat, creator.Individual, toolbox.bit, 30)
toolbox.register("population", tools.initRepeat, list, toolbox.individual)
toolbox.register("evaluate", count_ones)
toolbox.register("mate", tools.cxTwoPoint)
toolbox.register("mutate", tools.mutFlipBit, indpb=0.05)
toolbox.register("select", tools.selTournament, tournsize=3)

if __name__ == "__main__":
    random.seed(64)
    pool = Pool()
    toolbox.register("map", pool.map)
    population, _ = algorithms.eaSimple(toolbox.population(n=30), toolbox, 0.5, 0.2, 5, verbose=False)
    pool.close()
    print([individual.fitness.values for individual in population])
